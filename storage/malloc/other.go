//go:build !cgo || !linux

package malloc

// Trim does nothing, because there is no C allocator to tune.
func Trim() {}
