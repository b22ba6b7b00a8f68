//go:build !unix

package backup

func sameFileSystem(a, b string) bool { return false }
