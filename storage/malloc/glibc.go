//go:build cgo && linux

package malloc

import "C" // makes cgo compile glibc.c
