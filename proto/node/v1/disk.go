package nodev1

import (
	"cmp"
	"fmt"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// FullFinding returns the skerry doctor finding for a node that has stopped its replicas because its disk is full. The second argument
// lists the groups that have lost their quorum as a result. The finding names these groups, so they need no findings of their own.
func (x *DiskReport) FullFinding(node string, halted []uint64) *Finding {
	consequence := "the node's replicas are stopped, so their groups have less redundancy"
	if len(halted) > 0 {
		consequence = "the node's replicas are stopped, so " + GroupNames(halted) + " cannot accept blocks or serve queries for recent data"
	}
	if slices.Contains(halted, clusterv1.DirectoryGroup) {
		consequence += "; group 1 is the directory group, so the cluster cannot repair, move or reconfigure anything"
	}
	return &Finding{
		Severity: Finding_SEVERITY_CRITICAL, Code: "disk-full", Subject: "node " + node, Cause: x.Space(), Consequence: consequence,
		Command: "free space on this disk, or give the node a larger disk: the replicas then resume automatically",
	}
}

// Space describes the disk's folder and free space, for messages.
func (x *DiskReport) Space() string {
	if x == nil {
		return "the node's disk has no space left"
	}
	folder := cmp.Or(x.GetFolder(), "its data")
	space := fmt.Sprintf("the disk of %s has %s free of %s", folder, bytes(x.GetFreeBytes()), bytes(x.GetTotalBytes()))
	if x.GetExhausted() {
		space += ", but is out of inodes or over its quota"
	}
	return space
}

// Starved reports whether slow syncs are due to a lack of CPU time. Each sync waits for a CPU several times.
func (x *DiskReport) Starved() bool {
	return x.GetHealth() == DiskReport_HEALTH_SLOW && x.GetCpuDelay() > 0 && 4*x.GetCpuDelay() >= x.GetSync()
}

func bytes(n uint64) string {
	const kilo = 1024
	if n < kilo {
		return fmt.Sprintf("%d B", n)
	}
	value, unit := float64(n), -1
	for value >= kilo && unit < 4 {
		value /= kilo
		unit++
	}
	return fmt.Sprintf("%.1f %ciB", value, "KMGTP"[unit])
}
