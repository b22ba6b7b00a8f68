// Package stack prepares the stacks of short-lived goroutines.
package stack

// Grow grows a new goroutine's stack to the size that a read needs, while the stack is still shallow and cheap to copy. Otherwise the
// stack would grow two or three times during deep calls in gRPC or Pebble, and each time the runtime would have to adjust every frame.
func Grow() { touch(0) }

//go:noinline
func touch(at int) byte {
	var frame [16 << 10]byte
	return frame[at]
}
