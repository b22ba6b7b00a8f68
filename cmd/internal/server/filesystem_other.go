//go:build !unix

package server

func sameFileSystem(a, b string) bool { return false }
