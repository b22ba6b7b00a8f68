//go:build !unix

package connections

// FilesMax is the process's limit of open files; there is none here.
func FilesMax() int { return unlimited }
