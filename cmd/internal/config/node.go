package config

import (
	"cmp"
	"errors"
	"fmt"
	"time"
)

// Node holds the settings of a process that stores data.
type Node struct {
	// DataDir is the folder of the Raft log and the database.
	DataDir string
	// NodeAddress is where the node API and the admin API listen. Port 0 picks a free port.
	NodeAddress string
	// NodeAdvertiseAddress is the address that other processes dial; empty means NodeAddress.
	NodeAdvertiseAddress string
	// RaftAddress is where the Raft transport listens.
	RaftAddress string
	// RaftAdvertiseAddress is the Raft address that other nodes dial; empty means RaftAddress. See RaftAdvertised.
	RaftAdvertiseAddress string
	// AdvertiseIP is the IP address that the advertised host names resolve to. It may be empty.
	AdvertiseIP string
	// Zone is the node's failure domain. It may be empty.
	Zone string
	// RejoinAfter lets a node that was removed from the cluster join again as a new node, if the process starts at least this long
	// after the removal. 0 means never.
	RejoinAfter time.Duration
	// RejoinUnless names a marker file. A removed node joins as a new node if the file does not exist. The process creates the file
	// once it is ready.
	RejoinUnless string
	// QuorumWait is the longest time for which a node delays its shutdown. The node waits only as long as stopping would cost a
	// group its quorum.
	QuorumWait time.Duration
	Objects
	// MemoryBytes is the budget from which the next three sizes derive. For all four, 0 lets package memory choose.
	MemoryBytes int64
	// CacheBytes is the size of Pebble's block cache, which all groups share.
	CacheBytes int64
	// MemtableBytes is the size of one Pebble memtable.
	MemtableBytes int64
	// IndexCacheBytes is the size of the cache for the index's strings and label sets, which all groups share.
	IndexCacheBytes int64
	// RaftRTT is Raft's unit of time, in whole milliseconds. The election timeout and Raft's heartbeat interval are multiples of it.
	RaftRTT time.Duration
	// ObjectCheck is the time between two requests that check whether an indexed object exists in the bucket; 0 turns the checks off.
	ObjectCheck time.Duration
	// ReadsMax limits concurrent reads in the node's store.
	ReadsMax int
	// QueryTimeout limits the time that one read may spend in a group's store.
	QueryTimeout time.Duration
	Disk         Disk
	Compaction   Compaction
	Retention    Retention
	DeadLetters  DeadLetters
	// Spread configures adaptive placement, which decides how many shards each dataset uses.
	Spread Spread
}

// Disk holds the limits of the data folder's disk.
type Disk struct {
	// Below LowBytes of free space the node refuses new blocks, and below FullBytes it suspends its replicas. 0 means automatic.
	LowBytes, FullBytes int64
	// StallTimeout is how long a write may take before the process exits.
	StallTimeout time.Duration
}

// Founding holds the settings for creating a cluster. An existing cluster ignores them.
type Founding struct {
	// Groups is the number of data groups.
	Groups int
	// StreamGroups is the number of groups that hold the streams, where new blocks stay until compaction; 0 means automatic. See StreamGroupCount.
	StreamGroups int
}

func defaultNode() Node {
	return Node{
		DataDir:      "./data",
		NodeAddress:  "127.0.0.1:9097",
		RaftAddress:  "127.0.0.1:9099",
		RaftRTT:      50 * time.Millisecond,
		ReadsMax:     64,
		QueryTimeout: 15 * time.Second,
		Objects:      defaultObjects(),
		ObjectCheck:  time.Second,
		Disk:         Disk{StallTimeout: 10 * time.Second},
		Compaction:   defaultCompaction(),
		Retention:    defaultRetention(),
		DeadLetters:  defaultDeadLetters(),
		Spread:       defaultSpread(),
	}
}

func defaultFounding() Founding { return Founding{Groups: 4} }

// RaftAdvertised returns the address at which other nodes reach this node's Raft transport.
func (n Node) RaftAdvertised() string {
	return cmp.Or(n.RaftAdvertiseAddress, n.RaftAddress)
}

// StreamGroupCount returns the number of groups that share the streams in a new single-process cluster. The default is two, because
// queries can read two groups in parallel, and the extra Raft entries are cheap without replication. In larger clusters it matters
// more to batch many AddBlock calls into one Raft entry; see clusterv1.CapacityOf.
func (f Founding) StreamGroupCount() int {
	if f.StreamGroups > 0 {
		return f.StreamGroups
	}
	return min(2, f.Groups)
}

func (n *Node) storage() settings {
	return settings{
		{"data-dir", "DIR", "data directory of this node; created if missing",
			(*text)(&n.DataDir), filled(n.DataDir)},
	}
}

// cluster returns the settings for the node's listen and advertised addresses.
func (n *Node) cluster() settings {
	return settings{
		{"node.address", "HOST:PORT", "listen address for routers, other nodes and operators; port 0 picks a free one",
			(*text)(&n.NodeAddress), cmp.Or(listenAddress(n.NodeAddress), reachable(n.NodeAddress, n.NodeAdvertiseAddress, "node.advertise-address"))},
		{"node.advertise-address", "HOST:PORT", "address at which other processes reach -node.address, if it is different",
			(*text)(&n.NodeAdvertiseAddress), optional(n.NodeAdvertiseAddress, dialAddress)},
		{"raft.address", "HOST:PORT", "listen address for Raft",
			(*text)(&n.RaftAddress), raftAddress(n)},
		{"raft.advertise-address", "HOST:PORT", "address at which other nodes reach -raft.address, if it is different",
			(*text)(&n.RaftAdvertiseAddress), optional(n.RaftAdvertiseAddress, dialAddress)},
		{"node.advertise-ip", "IP", "IP address that the advertised host names resolve to; other nodes use it until their DNS is up to date",
			(*text)(&n.AdvertiseIP), optional(n.AdvertiseIP, ipAddress)},
	}
}

// leaving returns the settings for stopping, and for rejoining after a removal.
func (n *Node) leaving() settings {
	return settings{
		{"rejoin-after", "DURATION", "if the cluster removed this node at least this long ago, set its old data aside and join as a new node; " +
			"with 0, a removed node exits",
			(*duration)(&n.RejoinAfter), between(n.RejoinAfter, 0, 30*24*time.Hour)},
		{"rejoin-unless", "FILE",
			"if the cluster removed this node and this file is missing, join as a new node immediately; " +
				"the process creates the file when ready",
			(*text)(&n.RejoinUnless), nil},
		{"shutdown.wait-for-quorum", "DURATION", "after SIGTERM, keep serving for up to this long if a group would lose its quorum without this node",
			(*duration)(&n.QuorumWait), between(n.QuorumWait, 0, 7*24*time.Hour)},
	}
}

func (n *Node) zone() settings {
	return settings{
		{"zone", "ZONE", "failure domain of the process, such as a data centre or a rack: replicas are spread over zones, " +
			"and a router prefers to read from replicas in its own zone",
			(*text)(&n.Zone), zoneName(n.Zone)},
	}
}

// raftAddress checks that Raft has a fixed port, and an address that other nodes can dial.
func raftAddress(n *Node) error {
	if n.RaftAdvertiseAddress != "" {
		return fixedPort(n.RaftAddress)
	}
	return cmp.Or(dialAddress(n.RaftAddress), reachable(n.RaftAddress, n.RaftAdvertiseAddress, "raft.advertise-address"))
}

func (f *Founding) founding() settings {
	return settings{
		{"groups", "N", "number of data groups, 1 to 1024; only for a new data directory",
			(*number)(&f.Groups), between(f.Groups, 1, 1024)},
		{"streams.groups", "N", "number of data groups that receive segments; only for a new data directory; " +
			"0 is automatic: 2, or 1 if there is one group",
			(*number)(&f.StreamGroups), between(f.StreamGroups, 0, f.Groups)},
	}
}

func lessThanLow(d Disk) error {
	if d.FullBytes > 0 && d.LowBytes > 0 && d.FullBytes >= d.LowBytes {
		return errors.New("want less than disk.low-bytes")
	}
	return between(d.FullBytes, 0, 1<<50)
}

func (n *Node) node() settings {
	return settings{
		{"disk.low-bytes", "BYTES", "free space below which the node refuses new blocks and transfers leadership; " +
			"0 is automatic: 2% of the disk, from 256MiB to 5GiB",
			(*byteCount)(&n.Disk.LowBytes), between(n.Disk.LowBytes, 0, 1<<50)},
		{"disk.full-bytes", "BYTES", "free space below which the node suspends its replicas; less than disk.low-bytes; " +
			"0 is automatic: a quarter of disk.low-bytes, at least 64MiB",
			(*byteCount)(&n.Disk.FullBytes), lessThanLow(n.Disk)},
		{"disk.stall-timeout", "DURATION", "disk write timeout, after which the process exits, 1s to 1h",
			(*duration)(&n.Disk.StallTimeout), between(n.Disk.StallTimeout, time.Second, time.Hour)},
		{"store.memory-bytes", "BYTES", "memory budget of all caches and memtables, 64MiB or more, and capped at half of a container's limit; " +
			"0 is automatic: 1GiB, or half of a container's limit",
			(*byteCount)(&n.MemoryBytes), automaticOrBetween(n.MemoryBytes, 64<<20, 1<<50)},
		{"store.cache-bytes", "BYTES", "memory for cached database blocks, 1MiB or more; " +
			"0 is automatic: 3/8 of store.memory-bytes, of which queries fill a twelfth",
			(*byteCount)(&n.CacheBytes), automaticOrBetween(n.CacheBytes, 1<<20, 1<<50)},
		{"store.memtable-bytes", "BYTES", "memory of one database memtable, 1MiB to 1GiB; " +
			"0 is automatic: 1/16 of store.memory-bytes, from 4MiB to 64MiB",
			(*byteCount)(&n.MemtableBytes), automaticOrBetween(n.MemtableBytes, 1<<20, 1<<30)},
		{"store.index-cache-bytes", "BYTES", "memory for cached strings and label sets of the index, 1MiB or more; " +
			"0 is automatic: 3/16 of store.memory-bytes, up to 4GiB",
			(*byteCount)(&n.IndexCacheBytes), automaticOrBetween(n.IndexCacheBytes, 1<<20, 1<<50)},
		{"object-check.interval", "DURATION", "interval between a node's checks of an indexed object's existence and size, " +
			"10ms to 1h; 0 for never",
			(*duration)(&n.ObjectCheck), noneOrBetween(n.ObjectCheck, 10*time.Millisecond, time.Hour)},
		{"raft.rtt", "DURATION", "Raft's unit of time, not the network's round trip: an election starts after 12 to 20 units " +
			"without a leader; the default suits round trips up to 40ms; above 50ms the node's timeouts grow in proportion; " +
			"tested up to 2s",
			(*duration)(&n.RaftRTT), wholeMilliseconds(n.RaftRTT, 10*time.Second)},
		{"limits.max-reads", "N", "concurrent reads in the node's store, 1 to 65536; 16 times as many may queue",
			(*number)(&n.ReadsMax), between(n.ReadsMax, 1, 1<<16)},
		{"limits.query-timeout", "DURATION", "timeout for a query in a group's store, excluding queue time",
			(*duration)(&n.QueryTimeout), between(n.QueryTimeout, time.Millisecond, time.Hour)},
	}
}

// RaftDoubt returns a warning if -raft.rtt is so low that a slow sync or a busy CPU starts an election, and "" otherwise.
func (n Node) RaftDoubt() string {
	if n.RaftRTT >= 20*time.Millisecond {
		return ""
	}
	return fmt.Sprintf("-raft.rtt is %s, so a leader that pauses for %s can lose its groups: this setting is not the "+
		"network's round trip, and a low value makes no call faster; remove it, or set at least 20ms", n.RaftRTT, 12*n.RaftRTT)
}
