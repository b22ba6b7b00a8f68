//go:build race

package kv

// raceEnabled turns on extra checks that expose the use of a slice after its transaction.
const raceEnabled = true
