package connections

// unlimited is the value used if the limit of open files is unknown or infinite.
const unlimited = 1 << 20

// Shares divides the process's limit of open files among incoming connections and the store's tables. About a quarter remains for the
// Raft log, outgoing connections, snapshots and the object store.
type Shares struct {
	// Files is the limit of open files.
	Files int
	// These limit the connections to each port.
	Public, Node, Admin, HTTP, Raft int
	// Tables limits the table files that the store keeps open.
	Tables int
}

// Divide splits the process's limit of open files into Shares. If the parameter "public" is not 0, it becomes the connection limit
// of the public port, capped at half of the limit of open files.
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
