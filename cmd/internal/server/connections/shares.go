package connections

// unlimited stands for a limit of open files that is not known, or none.
const unlimited = 1 << 20

// Shares is what a process's limit of open files is divided into: connections that others
// open, by port, and the store's tables. A quarter is for all else: the Raft log, calls to
// others, snapshots, the object store.
type Shares struct {
	// The limit of open files.
	Files int
	// Connections to each port.
	Public, Node, Admin, HTTP, Raft int
	// Files that the store keeps open for its tables.
	Tables int
}

// Divide shares the limit out. The bound of the public port is as wanted, 0 for what follows
// from the limit, but half of all files at most.
func Divide(files, public int) Shares {
	share := func(part, most int) int { return max(4, min(files/part, most)) }
	s := Shares{
		Files: files, Public: share(4, 4096), Node: share(16, 4096), Admin: share(32, 1024), HTTP: share(32, 1024), Raft: share(8, 1024),
		Tables: max(16, min(files/4, 1000)),
	}
	if public > 0 {
		s.Public = min(public, share(2, files))
	}
	return s
}
