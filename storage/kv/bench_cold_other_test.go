//go:build !linux

package kv

import "testing"

// dropFromPageCache skips the benchmark, because it is implemented only for Linux.
func dropFromPageCache(b *testing.B, _ string) { b.Skip("cannot empty the page cache") }
