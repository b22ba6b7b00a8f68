package doctor

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/internal/findingcode"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// This file shows what is abnormal when no finding knows why calls fail. It needs no directory.

// examineResources reports the nodes that have a slow disk, or that have used up nine tenths of something.
func (d *review) examineResources() {
	for _, node := range d.Status.GetNodes() {
		if disk := node.GetDisk(); disk.Starved() {
			d.find(starvedFinding(node.GetNodeId(), disk))
		} else if disk.GetHealth() == nodev1.DiskReport_HEALTH_SLOW {
			d.find(&nodev1.Finding{
				Severity: warning, Code: findingcode.DiskSlow, Subject: "node " + node.GetNodeId(), Consequence: "writes and elections are slow",
				Cause: "a sync of the node's disk takes " + short(time.Duration(disk.GetSync())), Command: "give the node a faster disk",
			})
		}
	}
	for _, node := range d.Activity.GetNodes() {
		a := node.GetActivity()
		memory := &nodev1.Resource{Name: "MiB of memory", Used: a.GetMemoryBytes() >> 20, Limit: a.GetMemoryLimitBytes() >> 20}
		var scarce []string
		for _, r := range append([]*nodev1.Resource{memory}, a.GetResources()...) {
			if r.Limit > 0 && r.Used >= r.Limit-min(r.Limit/10, plenty) {
				scarce = append(scarce, fmt.Sprintf("%d of %d %s", r.Used, r.Limit, r.Name))
			}
		}
		if len(scarce) > 0 {
			d.find(&nodev1.Finding{
				Severity: warning, Code: findingcode.ResourceLow, Subject: "node " + node.GetNodeId(), Cause: "in use are " + strings.Join(scarce, ", "),
				Consequence: "at the limit, the node refuses connections, cannot write, or ends", Command: "raise the limit, or free some",
			})
		}
	}
}

const (
	// plenty is a number of files, threads or MiB that is enough, however high the limit is.
	plenty = 10_000
	// cpuPressureHigh is the percentage of time in which threads may wait for a CPU.
	cpuPressureHigh = 50
	// Recent is how far a verdict looks back for starts.
	Recent = 15 * time.Minute
	// evidenceMax limits the abnormal facts in a verdict.
	evidenceMax = 8
)

// addEvidence completes a verdict that knows only a symptom.
func (s Survey) addEvidence(v *Verdict, findings []*nodev1.Finding, lost []uint64) {
	v.Unexplained = true
	started, _ := s.catchingUp()
	catchingUp := started != "" && strings.Contains(v.Remedy, started)
	if v.Code != findingcode.CallsFailing && !catchingUp {
		v.Remedy = "start with what is abnormal; if nothing is, check that -raft.address is open between all nodes"
	}
	v.Remedy += "; to see what happened before: skerry events -since 1h"
	lost = slices.DeleteFunc(slices.Clone(lost), func(id uint64) bool { // A group that is being created explains nothing.
		return id != clusterv1.DirectoryGroup && impact(s.Status.GetMap(), id) == ""
	})
	if len(lost) > 0 {
		v.Code = ""
		v.Cause = fmt.Sprintf("no node leads %s, although all nodes respond", nodev1.GroupNames(lost))
	}
	if catchingUp && len(lost) > 0 {
		v.Cause += ": " + started
	} else if catchingUp {
		v.Code, v.Cause = "", started
	}
	slow, slowest := 0, time.Duration(0)
	for _, node := range s.Status.GetNodes() {
		if node.GetDisk().GetHealth() == nodev1.DiskReport_HEALTH_SLOW && !node.GetDisk().Starved() {
			slow++
			slowest = max(slowest, time.Duration(node.GetDisk().GetSync()))
		}
	}
	if slow > 0 && len(lost) > 0 {
		v.Cause += fmt.Sprintf("; the disks of %s are slow", count(slow, "node"))
		// An election needs several syncs in a row, and starts anew after 12 units.
		v.Remedy = fmt.Sprintf("give the nodes faster disks; until then, groups keep their leaders if all nodes are restarted with -raft.rtt %s",
			(slowest/2 + 100*time.Millisecond).Truncate(100*time.Millisecond))
	}
	for _, f := range findings {
		if f.GetSeverity() >= warning && strings.HasPrefix(f.GetSubject(), "node") {
			v.Evidence = append(v.Evidence, f.GetSubject()+": "+f.GetCause())
		}
	}
	for _, node := range s.Activity.GetNodes() {
		if pressure := node.GetActivity().GetCpuPressure(); pressure >= cpuPressureHigh {
			v.Evidence = append(v.Evidence, fmt.Sprintf("node %s: threads wait for a CPU %.0f %% of the time", node.NodeId, pressure))
		}
		if uptime := time.Duration(node.GetActivity().GetUptime()); uptime > 0 && uptime < Recent {
			v.Evidence = append(v.Evidence, fmt.Sprintf("node %s: started %s ago", node.NodeId, span(uptime)))
		}
	}
	if more := len(v.Evidence) - evidenceMax; more > 0 {
		v.Evidence = append(v.Evidence[:evidenceMax], fmt.Sprintf("and %d more", more))
	}
}
