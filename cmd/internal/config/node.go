package config

import (
	"errors"
	"time"
)

// Node holds the settings of a process that keeps data.
type Node struct {
	// Folder of the Raft log and the database.
	DataDir string
	// Node and admin API. Port 0 picks a free one.
	NodeAddress string
	// How others reach that; empty for NodeAddress itself.
	NodeAdvertiseAddress string
	// Raft transport.
	RaftAddress string
	// How others reach that; empty for RaftAddress itself. See RaftAdvertised.
	RaftAdvertiseAddress string
	// The IP address that the advertised host names stand for; may be empty.
	AdvertiseIP string
	// Failure domain; empty for none.
	Zone string
	// A node that was removed joins as a new one if it is started this long afterwards; 0 for never.
	RejoinAfter time.Duration
	// A node that was removed joins as a new one if this file does not exist. The process creates it once it is ready.
	RejoinUnless string
	// How long a node that is told to stop waits for that to be safe.
	QuorumWait time.Duration
	// Where the object store is.
	Objects
	// Pebble's block cache, shared by all groups of the node; 0 means automatic, here and
	// for the other bytes of memory: see package memory.
	CacheBytes int64
	// Size of one Pebble memtable.
	MemtableBytes int64
	// Strings and label sets of index shards, shared by all groups of the node.
	IndexCacheBytes int64
	// A multiple of a millisecond: it is Raft's tick.
	RaftRTT time.Duration
	// Reads that work in the node's store at a time.
	ReadsMax int
	// Time that one read may work in a group's store.
	QueryTimeout time.Duration
	// What the node does as its disk fills up or fails.
	Disk Disk
	// What compaction and retention follow.
	Compaction Compaction
	Retention  Retention
	// What the node does about dead letters.
	DeadLetters DeadLetters
	// Over how many shards datasets are spread.
	Spread Spread
}

// Disk holds the limits of the data folder's disk.
type Disk struct {
	// Free bytes below which the node refuses new blocks, and below which it
	// suspends its replicas; 0 means automatic.
	LowBytes, FullBytes int64
	// A write that takes longer ends the process.
	StallTimeout time.Duration
}

// Founding holds what a cluster begins with. It means nothing to one that exists.
type Founding struct {
	// Data groups.
	Groups int
	// Groups that share the streams; 0 means automatic. See StreamGroupCount.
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
		Disk:         Disk{StallTimeout: 10 * time.Second},
		Compaction:   defaultCompaction(),
		Retention:    defaultRetention(),
		DeadLetters:  defaultDeadLetters(),
		Spread:       defaultSpread(),
	}
}

func defaultFounding() Founding { return Founding{Groups: 4} }

// RaftAdvertised is the address at which others reach the node's Raft transport.
func (n Node) RaftAdvertised() string {
	if n.RaftAdvertiseAddress != "" {
		return n.RaftAdvertiseAddress
	}
	return n.RaftAddress
}

// StreamGroupCount is the number of groups that share the streams of a new
// cluster of one process. Two are read at the same time, and an entry of one
// process costs little; the nodes of a cluster do more with longer entries
// (clusterv1.CapacityOf).
func (f Founding) StreamGroupCount() int {
	if f.StreamGroups > 0 {
		return f.StreamGroups
	}
	return min(2, f.Groups)
}

func (n *Node) storage() settings {
	return settings{
		{"data-dir", "DIR", "folder that keeps everything of this node; created if missing",
			(*text)(&n.DataDir), filled(&n.DataDir)},
	}
}

// cluster is where and what a node is to others.
func (n *Node) cluster() settings {
	return settings{
		{"node.address", "HOST:PORT", "where to serve the APIs for routers, other nodes and operators; port 0 picks a free one",
			(*text)(&n.NodeAddress), both(listenAddress(&n.NodeAddress), reachable(&n.NodeAddress, &n.NodeAdvertiseAddress, "node.advertise-address"))},
		{"node.advertise-address", "HOST:PORT", "how others reach -node.address, if under another address",
			(*text)(&n.NodeAdvertiseAddress), optional(&n.NodeAdvertiseAddress, dialAddress)},
		{"raft.address", "HOST:PORT", "where to serve Raft",
			(*text)(&n.RaftAddress), raftAddress(n)},
		{"raft.advertise-address", "HOST:PORT", "how other nodes reach -raft.address, if under another address",
			(*text)(&n.RaftAdvertiseAddress), optional(&n.RaftAdvertiseAddress, dialAddress)},
		{"node.advertise-ip", "IP", "the address that the advertised host names stand for; others use it until their nameservers have caught up",
			(*text)(&n.AdvertiseIP), optional(&n.AdvertiseIP, ipAddress)},
	}
}

// leaving is how a node stops, and how it comes back after it was removed.
func (n *Node) leaving() settings {
	return settings{
		{"rejoin-after", "DURATION", "if the cluster removed this node at least this long ago, set its old data aside and join as a new node; 0: end the process",
			(*duration)(&n.RejoinAfter), between(&n.RejoinAfter, 0, 30*24*time.Hour)},
		{"rejoin-unless", "FILE", "if the cluster removed this node and this file does not exist, join as a new node at once; the process creates the file when it is ready",
			(*text)(&n.RejoinUnless), nil},
		{"shutdown.wait-for-quorum", "DURATION", "after SIGTERM, serve on for up to this long while stopping would take the quorum from a group",
			(*duration)(&n.QuorumWait), between(&n.QuorumWait, 0, 7*24*time.Hour)},
	}
}

func (n *Node) zone() settings {
	return settings{
		{"zone", "ZONE", "failure domain of the process, such as a data centre or a rack: replicas are spread over zones, and a router reads in its own",
			(*text)(&n.Zone), zoneName(&n.Zone)},
	}
}

// raftAddress demands a port that is known beforehand, and an address to dial.
func raftAddress(n *Node) func() error {
	if n.RaftAdvertiseAddress != "" {
		return fixedPort(&n.RaftAddress)
	}
	return both(dialAddress(&n.RaftAddress), reachable(&n.RaftAddress, &n.RaftAdvertiseAddress, "raft.advertise-address"))
}

func (f *Founding) founding() settings {
	return settings{
		{"groups", "N", "number of data groups, 1 to 1024; used only when the data folder is new",
			(*number)(&f.Groups), between(&f.Groups, 1, 1024)},
		{"streams.groups", "N", "number of data groups that take segments, up to all of them; used only when the data folder is new; " +
			"0 is automatic: 2, or 1 if there is one group",
			(*number)(&f.StreamGroups), between(&f.StreamGroups, 0, f.Groups)},
	}
}

func lessThanLow(d *Disk) func() error {
	return func() error {
		if d.FullBytes > 0 && d.LowBytes > 0 && d.FullBytes >= d.LowBytes {
			return errors.New("want less than disk.low-bytes")
		}
		return between(&d.FullBytes, 0, 1<<50)()
	}
}

func (n *Node) node() settings {
	return settings{
		{"disk.low-bytes", "BYTES", "free bytes of the disk below which the node refuses new blocks and gives its leaders away; 0 is automatic: 2% of the disk, from 256MiB to 5GiB",
			(*byteCount)(&n.Disk.LowBytes), between(&n.Disk.LowBytes, 0, 1<<50)},
		{"disk.full-bytes", "BYTES", "free bytes of the disk below which the node suspends its replicas, less than disk.low-bytes; 0 is automatic: a quarter of that, at least 64MiB",
			(*byteCount)(&n.Disk.FullBytes), lessThanLow(&n.Disk)},
		{"disk.stall-timeout", "DURATION", "how long a write to the disk may take before the process gives up and exits, 1s to 1h",
			(*duration)(&n.Disk.StallTimeout), between(&n.Disk.StallTimeout, time.Second, time.Hour)},
		{"store.cache-bytes", "BYTES", "memory for cached database blocks, shared by all groups; 1MiB or more; 0 is automatic: 256MiB, less in a small container",
			(*byteCount)(&n.CacheBytes), automaticOrBetween(&n.CacheBytes, 1<<20, 1<<50)},
		{"store.memtable-bytes", "BYTES", "memory of one database memtable, 1MiB to 1GiB; 0 is automatic: 64MiB, less in a small container",
			(*byteCount)(&n.MemtableBytes), automaticOrBetween(&n.MemtableBytes, 1<<20, 1<<30)},
		{"store.index-cache-bytes", "BYTES", "memory for cached strings and label sets of the index, shared by all groups; 1MiB or more; 0 is automatic: 64MiB, less in a small container",
			(*byteCount)(&n.IndexCacheBytes), automaticOrBetween(&n.IndexCacheBytes, 1<<20, 1<<50)},
		{"raft.rtt", "DURATION", "round trip between nodes, in whole milliseconds; elections and heartbeats are multiples of it",
			(*duration)(&n.RaftRTT), wholeMilliseconds(&n.RaftRTT, 10*time.Second)},
		{"limits.max-reads", "N", "reads that work in the node's store at a time, 1 to 65536; up to 16 times as many wait, and more are refused",
			(*number)(&n.ReadsMax), between(&n.ReadsMax, 1, 1<<16)},
		{"limits.query-timeout", "DURATION", "how long one query may work in a group's store, not counting waits; longer ones are refused",
			(*duration)(&n.QueryTimeout), between(&n.QueryTimeout, time.Millisecond, time.Hour)},
	}
}
