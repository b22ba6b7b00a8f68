//go:build !cgo

package memory

// Cgo reports whether the binary was built with cgo.
const Cgo = false
