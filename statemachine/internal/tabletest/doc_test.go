// Package tabletest tests the state machine's small tables through their exported methods. They share one package,
// because linking a test binary with Pebble takes longer than all of these tests.
package tabletest
