package clusterv1

import (
	"fmt"
	"regexp"
)

// FirstFormat is the first data format. A stored format number of 0 also means this format.
const FirstFormat = 1

// SecondFormat adds several features. Among them, calls carry the ids of the intended cluster and node, the directory records when the
// cluster took over its bucket, and large removals by retention need an approval.
const SecondFormat = 2

// ThirdFormat stores compacted blocks inside the transfer records that carry them to their tenants' groups.
const ThirdFormat = 3

// FourthFormat adds moves of ranges between groups.
const FourthFormat = 4

// FifthFormat adds rebalancing.
const FifthFormat = 5

// SixthFormat adds backups, restores and the comparison of replicas.
const SixthFormat = 6

// SeventhFormat adds a journal to the Raft log.
const SeventhFormat = 7

// EighthFormat records which clusters a cluster supersedes, and makes groups remember the ids of compacted blocks for a day.
const EighthFormat = 8

// NinthFormat does not index short-lived blocks, and stores all transfers that result from one compaction job together.
const NinthFormat = 9

// TenthFormat adds the deletion of single services, and records a pause of compaction during a restore.
const TenthFormat = 10

// EleventhFormat lets single blocks expire, records isolated tenants, and merges blocks.
const EleventhFormat = 11

// TwelfthFormat keeps the outage of a group, and the backlog of a tenant, from harming others.
const TwelfthFormat = 12

// ThirteenthFormat lets retention collect orphaned objects in more cases, and undo one tenant's removals. It also keeps
// a backlog of compaction out of the index.
const ThirteenthFormat = 13

// FourteenthFormat adds the settings fewer-objects and shard-services.
const FourteenthFormat = 14

// FifteenthFormat limits the deletion of a service to a time window. New clusters start with it.
const FifteenthFormat = 15

// MinFormat and MaxFormat are the oldest and newest data format (Cluster.active_version) that this build supports. A release that
// stores or proposes something new raises MaxFormat, and uses the new behaviour only once that format is active. A release that drops
// support for an old format raises MinFormat.
const (
	MinFormat = FirstFormat
	MaxFormat = FifteenthFormat
)

// FormatOrFirst returns the format in use.
func (c *Cluster) FormatOrFirst() uint32 { return max(c.GetActiveVersion(), FirstFormat) }

// WorksWith reports whether the node's build supports a data format.
func (n *Node) WorksWith(format uint32) bool {
	return n.GetMinFormat() <= format && format <= max(n.GetMaxFormat(), FirstFormat)
}

var outdatedVersion = regexp.MustCompile(`^0\.[1-7]\.`)

// CheckRelease fails if the node's release is older than the previous one, so that it would misread this build's calls.
// It also looks at the data format, because a program that embeds a node has version numbers of its own.
func (n *Node) CheckRelease() error {
	if n.GetMaxFormat() > FourteenthFormat || !outdatedVersion.MatchString(n.GetVersion()) {
		return nil
	}
	return fmt.Errorf("node %s runs release %s, but this release works only beside 0.8.0: first upgrade all nodes "+
		"and routers to 0.8.0, or stop them all and start them with this release; see docs/upgrades.md",
		n.GetNodeId(), n.GetVersion())
}
