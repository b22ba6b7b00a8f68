package clustertest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/bench/internal/clustertest/faultproxy"
)

// ClusterOptions configure a cluster. Numbers that are zero get small defaults.
type ClusterOptions struct {
	// Dir is the directory for all files that the processes write. It must exist.
	Dir string
	// Binary is the path of the skerry binary; see Build.
	Binary string
	// Release, if set, is an older binary. It creates the cluster, and each process runs it until its Path is changed.
	Release string
	// RecordEntries is roughly the number of Raft entries that a node applies between two truncations of its logs. 0 selects the node's default.
	RecordEntries int
	// CallBudget replaces the routers' timeouts for writes, polls and reads by id. 0 keeps those that suit Pyroscope.
	CallBudget time.Duration
	// Founders is the number of initial nodes: 1, 3 (the default) or 5. Spares is the number of extra nodes that may join later.
	Founders, Spares int
	// Groups is the number of data groups. The default is 2.
	Groups int
	// RTT is the value of -raft.rtt, Raft's unit of time. The default is 20 ms.
	RTT time.Duration
	// DiskBytes is the size of each node's own file system. With 0, nodes use plain directories.
	DiskBytes int64
	// OpenFiles is each node's limit on open files. With 0, nodes inherit the test's limit.
	OpenFiles int
	// Args holds extra arguments for all nodes.
	Args []string
}

// Cluster is a set of nodes and one router. Each has its own IP address, and they communicate through one faultproxy.Network. Methods
// are safe for concurrent use unless noted otherwise.
type Cluster struct {
	options ClusterOptions
	Network *faultproxy.Network
	// Nodes lists the initial nodes first, and then the spares.
	Nodes  []*Node
	Router *Process
	// RouterAddress is the address of the router's public API.
	RouterAddress string
	scrapes       *scrapes
	// startedAhead records that several nodes have run with clocks ahead of real time within a minute of starting.
	startedAhead atomic.Bool

	mu      sync.Mutex
	conns   map[string]*grpc.ClientConn
	damages []Damage
}

// RouterHost is the router's host name in the Network.
const RouterHost = "router"

// clusters counts the clusters of this process, so that each gets its own IP addresses.
var clusters atomic.Uint32

// hostsEach is the number of IP addresses reserved for each cluster.
const hostsEach = 16

// addresses returns the /24 prefix and the first host number for a new cluster. The prefix (127.64-191.x) is derived from the process
// ID, so that concurrent test runs do not share addresses.
func addresses() (prefix [3]byte, first int) {
	pid, count := os.Getpid(), int(clusters.Add(1)-1)
	return [3]byte{127, byte(64 + (pid>>8)%128), byte(pid)}, 1 + count%15*hostsEach
}

// NewCluster prepares a cluster without starting any process. The caller must call Close.
func NewCluster(options ClusterOptions) (*Cluster, error) {
	options.Founders = cmp.Or(options.Founders, 3)
	options.Groups = cmp.Or(options.Groups, 2)
	options.RTT = cmp.Or(options.RTT, 20*time.Millisecond)
	if count := options.Founders + options.Spares; count >= hostsEach {
		return nil, fmt.Errorf("the test cluster would have %d nodes, want fewer than %d", count, hostsEach)
	}
	c := &Cluster{options: options, Network: faultproxy.New(), conns: map[string]*grpc.ClientConn{}}
	prefix, first := addresses()
	for i := range options.Founders + options.Spares {
		ip := netip.AddrFrom4([4]byte{prefix[0], prefix[1], prefix[2], byte(first + 1 + i)})
		n, err := newNode(c, "n"+strconv.Itoa(i+1), ip)
		if err != nil {
			return nil, errors.Join(err, c.Close())
		}
		c.Nodes = append(c.Nodes, n)
	}
	c.Router, c.RouterAddress = c.NewRouter(RouterHost, netip.AddrFrom4([4]byte{prefix[0], prefix[1], prefix[2], byte(first)}))
	c.scrapes = scrape(c.Processes())
	return c, nil
}

// Binary returns the path of the binary under test.
func (c *Cluster) Binary() string { return c.options.Binary }

func (c *Cluster) firstBinary() string { return cmp.Or(c.options.Release, c.options.Binary) }

// NewRouter prepares a router with its own IP, and also returns the address of its public API. The caller starts and stops it.
func (c *Cluster) NewRouter(name string, ip netip.Addr) (*Process, string) {
	c.Network.Name(ip, name)
	public, http := fmt.Sprintf("%s:%d", ip, publicPort), fmt.Sprintf("%s:%d", ip, httpPort)
	return &Process{
		Name: name, Path: c.firstBinary(), LogPath: filepath.Join(c.options.Dir, name+".log"), ReadyURL: "http://" + http + "/readyz",
		Env:  []string{fmt.Sprint("SKERRY_FAULT_CALL_BUDGET=", c.options.CallBudget)},
		Args: []string{"router", "-grpc.address", public, "-http.address", http, "-dial.local-ip", ip.String(), "-join", joinList(c.Nodes, nil)},
	}, public
}

// StartRouter starts the router, and first updates its -join flag to the nodes' current addresses, as DNS would. Injected faults
// change the nodes' addresses, so all addresses in the original flag could be stale.
func (c *Cluster) StartRouter() error {
	c.Router.Args[slices.Index(c.Router.Args, "-join")+1] = joinList(c.Nodes, nil)
	return c.Router.Start()
}

// joinList returns a value for the -join flag: the addresses of the given nodes, leaving out one node (which may be nil). Callers
// include the spare nodes, because all initial nodes may eventually leave the cluster.
func joinList(nodes []*Node, but *Node) string {
	var list []string
	for _, n := range nodes {
		if n != but {
			list = append(list, n.Advertised())
		}
	}
	return strings.Join(list, ",")
}

// Found starts the initial nodes, creates the cluster, starts the router, and waits until all are ready.
func (c *Cluster) Found(ctx context.Context) error {
	if err := c.startFounders(); err != nil {
		return err
	}
	command := exec.CommandContext(ctx, c.firstBinary(), "init", "-nodes", joinList(c.Nodes[:c.options.Founders], nil),
		"-groups", strconv.Itoa(c.options.Groups), "-timeout", "30s")
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("create the cluster: %w: %s", err, output)
	}
	return c.serve(ctx)
}

// Resume starts the initial nodes on their existing data, starts the router, and waits until all are ready.
func (c *Cluster) Resume(ctx context.Context) error {
	if err := c.startFounders(); err != nil {
		return err
	}
	return c.serve(ctx)
}

func (c *Cluster) startFounders() error {
	for _, n := range c.Nodes[:c.options.Founders] {
		if err := n.Start(); err != nil {
			return err
		}
	}
	return nil
}

func (c *Cluster) serve(ctx context.Context) error {
	if err := c.Router.Start(); err != nil {
		return err
	}
	for _, n := range c.Nodes[:c.options.Founders] {
		if err := n.Process.AwaitReady(ctx); err != nil {
			return err
		}
	}
	return c.Router.AwaitReady(ctx)
}

// Public returns the client addresses of the router and the initial nodes.
func (c *Cluster) Public() []string {
	list := []string{c.RouterAddress}
	for _, n := range c.Nodes[:c.options.Founders] {
		list = append(list, n.Public())
	}
	return list
}

// Processes returns the processes of the router and all nodes, including stopped ones.
func (c *Cluster) Processes() []*Process {
	list := []*Process{c.Router}
	for _, n := range c.Nodes {
		list = append(list, n.Process)
	}
	return list
}

// Close kills all processes and removes the disks, but keeps the logs. It also returns any error from the metrics scrapes, which run
// every second during the cluster's life.
func (c *Cluster) Close() error {
	var faults []error
	if c.scrapes != nil {
		faults = append(faults, c.scrapes.end())
	}
	for _, n := range c.Nodes {
		if n.Disk != nil {
			faults = append(faults, n.Disk.Thaw()) // a process cannot be killed while it hangs in a write
		}
		faults = append(faults, n.Process.Kill())
	}
	if c.Router != nil {
		faults = append(faults, c.Router.Kill())
	}
	c.Network.Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, conn := range c.conns {
		faults = append(faults, conn.Close())
	}
	for _, n := range c.Nodes {
		if n.Disk != nil {
			faults = append(faults, n.Disk.Close())
		}
	}
	return errors.Join(faults...)
}

// Crashes returns the panics and data races of all processes, except those that a disk fault caused.
func (c *Cluster) Crashes() ([]string, error) {
	var found []string
	for _, p := range c.Processes() {
		crashes, err := crashesOf(p)
		if err != nil {
			return nil, err
		}
		for _, crash := range crashes {
			if !ofDisk(crash) {
				found = append(found, crash)
			}
		}
	}
	return found, nil
}

// ofDisk reports whether a disk fault explains a crash. It looks for disk errors, and also for rotateWAL in the stack trace. When
// Pebble cannot create a WAL file, it panics and then crashes on releasing a lock that it does not hold. The output of that crash does
// not show the disk error.
func ofDisk(crash string) bool {
	for _, cause := range []string{
		"no space left on device", "read-only file system", "input/output error", "structure needs cleaning", "pebble/v2.(*DB).rotateWAL(",
	} {
		if strings.Contains(crash, cause) {
			return true
		}
	}
	return false
}
