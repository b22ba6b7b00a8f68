//go:build !unix

package connections

// FilesMax returns the process's limit of open files. This platform has none.
func FilesMax() int { return unlimited }
