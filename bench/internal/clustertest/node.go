package clustertest

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// These are the ports that each node uses on its own IP address. Every call to Node.Move adds portsEach to the ports of the node API
// and of Raft.
const (
	publicPort = 20000 + iota
	httpPort
	apiPort
	advertisedAPIPort
	raftPort
	advertisedRaftPort

	portsEach = 10
)

// Node is a slot for a node: an IP address, a disk and a process. Methods are safe for concurrent use, except those that start and
// stop the process.
type Node struct {
	// Name is also the node's host name in the Network.
	Name    string
	IP      netip.Addr
	Process *Process
	// Disk is nil if the node uses a plain directory.
	Disk *Disk

	cluster *Cluster
	folder  string // holds the files that are not on the Disk
	data    string // the data directory if there is no Disk

	mu         sync.Mutex
	generation int // number of address changes so far
	started    time.Time
	clockOff   time.Duration
}

// entryWork is the fixed cost of a Raft entry in the unit of shardgroup.Options.RecordWork. The entry's bytes count in addition.
const entryWork = 4 << 10

func newNode(c *Cluster, name string, ip netip.Addr) (*Node, error) {
	n := &Node{Name: name, IP: ip, cluster: c, folder: filepath.Join(c.options.Dir, name)}
	n.data = filepath.Join(n.folder, "data")
	if err := os.MkdirAll(n.folder, 0o755); err != nil {
		return nil, err
	}
	n.Process = &Process{
		OpenFiles: c.options.OpenFiles,
		Name:      name, Path: c.firstBinary(), LogPath: filepath.Join(c.options.Dir, name+".log"), ReadyURL: "http://" + n.at(httpPort, 0) + "/readyz",
		Env: []string{ClockFileVariable + "=" + n.clockFile(), fmt.Sprint("SKERRY_FAULT_RECORD_WORK=", c.options.RecordEntries*entryWork)},
	}
	c.Network.Name(ip, name)
	if err := n.listen(); err != nil {
		return nil, err
	}
	if c.options.DiskBytes > 0 {
		var err error
		n.Disk, err = NewDisk(n.folder, c.options.DiskBytes)
		return n, err
	}
	return n, nil
}

func (n *Node) at(port, generation int) string {
	if port != publicPort && port != httpPort {
		port += generation * portsEach
	}
	return fmt.Sprintf("%s:%d", n.IP, port)
}

func (n *Node) address(port int) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.at(port, n.generation)
}

// Public returns the address at which the node serves clients.
func (n *Node) Public() string { return n.address(publicPort) }

// API returns the direct address of the node API, which bypasses the proxy.
func (n *Node) API() string { return n.address(apiPort) }

// Ports returns all addresses on which the node itself listens.
func (n *Node) Ports() []string {
	return []string{n.Public(), n.API(), n.address(httpPort), n.address(raftPort)}
}

// Advertised returns the proxy address at which other processes reach the node API.
func (n *Node) Advertised() string { return n.address(advertisedAPIPort) }

// listen sets up the proxy for the node's current addresses.
func (n *Node) listen() error {
	for advertised, target := range map[int]int{advertisedAPIPort: apiPort, advertisedRaftPort: raftPort} {
		if _, err := n.cluster.Network.Listen(n.Name, n.address(advertised), n.address(target)); err != nil {
			return err
		}
	}
	return nil
}

// Move changes the addresses of the node and Raft APIs, effective at the next start. The old addresses then stop working.
func (n *Node) Move() error {
	n.mu.Lock()
	n.generation++
	n.mu.Unlock()
	return n.listen()
}

// DataDir returns the node's data directory.
func (n *Node) DataDir() string {
	if n.Disk != nil {
		return filepath.Join(n.Disk.Path, "data")
	}
	return n.data
}

// Swap exchanges the data of two stopped nodes. This simulates pods that restart with each other's addresses.
func (n *Node) Swap(other *Node) error {
	if n.Process.Running() || other.Process.Running() {
		return fmt.Errorf("cannot swap data while %s or %s is running", n.Name, other.Name)
	}
	n.Disk, other.Disk = other.Disk, n.Disk
	n.data, other.data = other.data, n.data
	return nil
}

// Start starts the node's process. A node without data joins the cluster, or waits until the cluster is created.
func (n *Node) Start() error {
	args := append([]string{
		"node", "-data-dir", n.DataDir(), "-node.address", n.API(), "-node.advertise-address", n.Advertised(),
		"-raft.address", n.address(raftPort), "-raft.advertise-address", n.address(advertisedRaftPort),
		"-grpc.address", n.Public(), "-http.address", n.address(httpPort), "-dial.local-ip", n.IP.String(), "-join", joinList(n.cluster.Nodes, n),
		"-zone", n.Name, "-raft.rtt", n.cluster.options.RTT.String(),
		"-store.memtable-bytes", "1MiB", "-store.cache-bytes", "8MiB", "-disk.low-bytes", "0", "-disk.full-bytes", "0",
		"-metastore.compaction-job-lease-duration", "1s", "-metastore.compaction-max-failures", "0", "-metastore.index.cleanup-interval", "0",
	}, n.cluster.options.Args...)
	n.Process.Args = orNoStorage(n.Process.Path, args)
	n.mu.Lock()
	n.started = time.Now()
	n.mu.Unlock()
	n.cluster.noteClocks()
	return n.Process.Start()
}

// stopTimeout is the timeout for a graceful stop: the node's own shutdown limit plus a margin.
const stopTimeout = 20 * time.Second

// Stop stops the process gracefully. It returns an error unless the process exits cleanly.
func (n *Node) Stop() error {
	// A process that has only just started has no signal handler yet. It has one by the time it listens.
	for deadline := time.Now().Add(stopTimeout); n.Process.Running() && time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		if conn, err := net.DialTimeout("tcp", n.address(httpPort), time.Second); err == nil {
			conn.Close()
			break
		}
	}
	err := n.Process.Terminate(stopTimeout)
	if errors.Is(err, os.ErrProcessDone) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("stop %s: %w\n%s", n.Name, err, n.Process.Tail(1000)) // A stop that hangs logs all goroutines.
	}
	return nil
}

// Wipe deletes the node's data. The process must not be running.
func (n *Node) Wipe() error {
	if n.Process.Running() {
		return fmt.Errorf("cannot wipe %s while it is running", n.Name)
	}
	parent, err := os.Open(filepath.Dir(n.DataDir()))
	if err != nil {
		return err
	}
	// Without the sync, a loss of power would bring the data back.
	return errors.Join(os.RemoveAll(n.DataDir()), parent.Sync(), parent.Close())
}

// Blackout simulates a power loss, which discards all unsynced data. The node stays down. It requires a Disk.
func (n *Node) Blackout() error {
	return errors.Join(n.Process.Kill(), n.Disk.Lose(), n.Replug())
}

// Replug kills the process and remounts a failed disk. The node stays down.
func (n *Node) Replug() error {
	// A loss of power can bring back the file that once filled the disk.
	return errors.Join(n.Process.Kill(), n.Disk.Unmount(), n.Disk.Mount(), n.Disk.Empty())
}

// ClockFileVariable is the environment variable that names a file with the process's clock offset. Only test builds read it.
const ClockFileVariable = "SKERRY_FAULT_CLOCK_FILE"

func (n *Node) clockFile() string { return filepath.Join(n.folder, "clock") }

// SetClock offsets the node's clock. The offset takes effect within 100 ms, and persists across restarts.
func (n *Node) SetClock(off time.Duration) error {
	n.mu.Lock()
	n.clockOff = off
	n.mu.Unlock()
	n.cluster.noteClocks()
	temporary := n.clockFile() + ".new"
	return errors.Join(os.WriteFile(temporary, []byte(off.String()), 0o644), os.Rename(temporary, n.clockFile()))
}

// noteClocks sets the field startedAhead if several nodes have started recently and have clocks that are ahead of real time.
func (c *Cluster) noteClocks() {
	count := 0
	for _, n := range c.Nodes {
		n.mu.Lock()
		if n.clockOff > 0 && time.Since(n.started) < time.Minute {
			count++
		}
		n.mu.Unlock()
	}
	if count > 1 {
		c.startedAhead.Store(true)
	}
}
