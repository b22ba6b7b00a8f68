package doctor

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skerrydb/skerry/internal/findingcode"
	"github.com/skerrydb/skerry/internal/words"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// compactionLate is how long blocks may be due for compaction before doctor reports them. Workers normally take due blocks within seconds.
// The alert SkerryCompactionLate has the same bound.
const compactionLate = 5 * time.Minute

// The groups do not know why they are paused, so the advice assumes no reason.
const resumeCompaction = "once the reason for the pause has gone: skerry compaction resume"

// examineCompaction reports groups with blocks that are due for compaction but that no worker takes. It also reports groups whose
// compaction is paused.
func (d *review) examineCompaction() {
	var paused, late []uint64
	var worst backlogged
	for _, group := range d.Compaction.GetGroups() {
		if group.GetStatus().GetPaused() {
			paused = append(paused, group.GetGroupId())
			continue
		}
		if found := longestDue(group.GetStatus(), d.hasFullOutbox(group.GetGroupId())); found.waits >= compactionLate {
			late = append(late, group.GetGroupId())
			if found.waits > worst.waits {
				worst = found
			}
		}
	}
	if len(late) > 0 {
		why, advice := explainLateness(d.Compaction)
		d.find(&nodev1.Finding{
			Severity: warning, Code: findingcode.CompactionLate, Subject: nodev1.GroupNames(late),
			Cause:       why + "; " + worst.String(),
			Consequence: "blocks pile up, and queries become slower",
			Command:     advice + "; see: skerry compaction status; skerry compaction jobs",
		})
	}
	if len(paused) == 0 || d.State.GetMap().GetCluster().GetRestoration().Open() || d.mirrored() { // restores and mirrors have their own findings
		return
	}
	d.find(&nodev1.Finding{
		Severity: warning, Code: findingcode.CompactionPaused, Subject: nodev1.GroupNames(paused),
		Cause:       "compaction is paused",
		Consequence: "blocks pile up, and queries become slower",
		Command:     "see who paused it: skerry events -kind operator -since 30d; " + resumeCompaction,
	})
}

// explainLateness says what the workers do while work is late, and what helps.
func explainLateness(response *adminv1.CompactionStatusResponse) (why, advice string) {
	var running uint64
	stalled, afterPause := false, false
	advice = "check that enough compaction-workers run, reach the metastore, and get quick answers from the bucket"
	for _, group := range response.GetGroups() {
		status := group.GetStatus()
		for _, level := range status.GetLevels() {
			running += level.GetJobsInProgress()
			afterPause = afterPause || level.GetDueSince() > 0 && level.GetDueSince() <= status.GetPausedUntil()
		}
		stalled = stalled || len(status.GetStalls()) > 0
		if status.GetPaced() {
			advice = "the nodes limit compaction to protect writes, so add CPUs or nodes, and no workers"
		}
	}
	switch {
	case WorkersAbsent(response) > 0:
		return NoWorkers(response), startWorkers
	case running == 0:
		return "no job is running", "after a resume, wait some seconds for the workers' next poll; otherwise " + advice
	case stalled:
		return "some jobs do not get done", advice
	case !afterPause:
		return "the workers are busy, with " + count(running, "job") + " running", advice
	}
	return "the workers are catching up, with " + count(running, "job") + " running",
		"nothing if the oldest work, which is from a pause, gets younger; otherwise " + advice
}

// backlogged describes a group's worst compaction backlog: the level whose blocks have been due the longest.
type backlogged struct {
	level *nodev1.LevelBacklog
	waits time.Duration
}

// longestDue ignores segments if an outbox is full, because they then wait for a group and not for a worker.
func longestDue(status *nodev1.CompactionStatusResponse, outboxFull bool) (worst backlogged) {
	for _, level := range status.GetLevels() {
		if level.GetDueSince() == 0 || outboxFull && level.GetLevel() == 0 {
			continue
		}
		if waits := time.Duration(status.GetNow() - level.GetDueSince()); waits > worst.waits {
			worst = backlogged{level, waits}
		}
	}
	return worst
}

func (b backlogged) String() string {
	return fmt.Sprintf("blocks of level %d have been due for compaction for %s: %s queued, %s without a worker",
		b.level.GetLevel(), waited(b.waits), count(b.level.GetBlocksQueued(), "block"), count(b.level.GetJobsWaiting(), "job"))
}

const (
	// lettersLate is the age at which a dead letter is reported. Recovery normally takes seconds.
	lettersLate = 15 * time.Minute
	// lettersStuck is how long a backlog of dead letters may go without shrinking before doctor reports it.
	lettersStuck = 5 * time.Minute
	// lettersArriving is how long new blocks may keep arriving as dead letters. A short outage leaves some too.
	lettersArriving = time.Minute
)

// examineLetters reports dead letters that are not being recovered. Unreachable nodes are reported by other checks.
func (d *review) examineLetters() {
	answer := d.DeadLetters
	d.examineObjects(answer.GetNodes())
	d.examineBucket(answer.GetNodes())
	rejected, where := false, ""
	for _, node := range answer.GetNodes() {
		status := node.GetStatus()
		if status == nil {
			continue
		}
		if status.GetOldestLeft() != 0 {
			d.find(lettersLeftAlone(status)) // find keeps only the first
		}
		if status.GetRejected() && !rejected {
			rejected, where = true, status.GetObjects()
		}
		d.examineRecovery(node.GetNodeId(), status)
	}
	if rejected {
		d.find(&nodev1.Finding{
			Severity: warning, Code: findingcode.DeadLettersRejected, Subject: "objects",
			Cause:       "metadata below dlq-rejected/ in " + where + " was rejected, and cannot be indexed in its current form",
			Consequence: "queries do not find the blocks that this metadata describes; this is harmless if their objects have already been deleted",
			Command: "see why: skerry dlq list -rejected; skerry dlq show KEY; if an object is absent, check that the bucket is mounted " +
				"and completely copied; then skerry dlq retry KEY; if the letter is rejected again: skerry dlq purge KEY -confirm purge",
		})
	}
}

// examineObjects reports nodes that have no object store configured, and so cannot find dead letters (failed adds).
func (d *review) examineObjects(nodes []*adminv1.NodeDLQ) {
	unset := slices.DeleteFunc(slices.Clone(nodes), func(node *adminv1.NodeDLQ) bool {
		return !node.GetStatus().GetObjectsUnset() || node.GetStatus().GetInterval() == 0
	})
	if len(unset) == 0 {
		return
	}
	first := unset[0]
	finding := &nodev1.Finding{
		Severity: warning, Code: findingcode.ObjectsUnset, Subject: "objects",
		Cause: fmt.Sprintf("no object store is set on %s, such as node %s, so dead letters are not recovered there",
			count(len(unset), "node"), first.GetNodeId()),
		Consequence: "blocks that writers could not add are never found by queries",
		Command: "set Pyroscope's bucket on each node: -storage.backend and the bucket's name, or -storage.filesystem.dir; " +
			"if you do not use Pyroscope, turn recovery off: -metastore.index.dlq-recovery-check-interval 0",
	}
	if first.GetStatus().GetLeftAlone() { // no writer has connected yet
		finding.Severity = info
	}
	d.find(finding)
}

// lettersLeftAlone returns the finding for a bucket whose dead letters this cluster leaves to another metastore. The finding is a
// warning if some dead letters are old, because that shows that the other metastore does not recover them either.
func lettersLeftAlone(status *nodev1.GetDLQStatusResponse) *nodev1.Finding {
	finding := &nodev1.Finding{
		Severity: info, Code: findingcode.DeadLettersLeft, Subject: "objects",
		Cause:       "this cluster has not taken over its bucket: dead letters in " + status.GetObjects() + " are left to another metastore",
		Consequence: "queries on this cluster do not find the dead letters' blocks until this cluster takes over the bucket",
		Command:     "nothing while the other metastore runs; once that metastore is stopped for good: skerry dlq take-over",
	}
	if waiting := time.Duration(status.GetNow() - status.GetOldestLeft()); waiting >= lettersLate {
		finding.Severity = warning
		finding.Cause += ", which is not recovering them: the oldest has waited " + age(status.GetNow(), status.GetOldestLeft())
	}
	return finding
}

func (d *review) examineRecovery(node string, status *nodev1.GetDLQStatusResponse) {
	if why := status.GetListError(); why != "" && status.GetInterval() != 0 && d.BucketFaults[node] == (BucketFault{}) {
		d.find(&nodev1.Finding{
			Severity: warning, Code: findingcode.DeadLettersUnseen, Subject: "node " + node, Cause: "the node cannot list dead letters: " + why,
			Consequence: "in the groups that this node leads, queries do not find the blocks that writers could not add",
			Command:     "check that the node can reach its object store and has permission to list it; see: skerry dlq list",
		})
	}
	if lasting := time.Duration(status.GetArrivingFor()); lasting >= lettersArriving {
		d.find(&nodev1.Finding{
			Severity: warning, Code: findingcode.AddsByDeadLetters, Subject: "node " + node,
			Cause:       fmt.Sprintf("%s arrived as dead letters within %s", count(status.GetArrivals(), "new block"), span(lasting)),
			Consequence: "writes of some segment-writers fail, or take too long; queries find their profiles only after a delay",
			Command:     "read the logs of the segment-writers, and check their -metastore.address",
		})
	}
	for _, g := range status.GetGroups() {
		late := g.GetOldest() != 0 && time.Duration(status.GetNow()-g.GetOldest()) >= lettersLate
		stuck := g.GetStuckSince() != 0 && time.Duration(status.GetNow()-g.GetStuckSince()) >= lettersStuck
		if g.GetPending() == 0 || !late && !stuck {
			continue
		}
		cause := count(g.GetPending(), "dead letter")
		if late {
			cause += " waiting, the oldest for " + age(status.GetNow(), g.GetOldest())
		}
		if stuck {
			cause += ", not decreasing for " + age(status.GetNow(), g.GetStuckSince())
		}
		cause += because(g.GetError())
		d.find(&nodev1.Finding{
			Severity: warning, Code: findingcode.DeadLettersLate, Subject: fmt.Sprintf("group %d", g.GetGroupId()), Cause: strings.TrimSpace(cause),
			Consequence: "blocks that writers could not add are not found by queries yet",
			Command:     "see why: skerry dlq list; once that is fixed: skerry dlq retry",
		})
	}
}

// transfersLate is the age at which a pending transfer is reported. It is longer than a restart takes.
const transfersLate = 5 * time.Minute

// examineTransfers reports streams that cannot deliver their compacted blocks. Unreachable groups are reported by other checks.
func (d *review) examineTransfers() {
	for _, group := range d.Transfers.GetGroups() {
		d.examineOutboxes(group, d.Transfers.GetNow())
		if full := group.GetStatus().GetFull(); full != nil {
			d.find(outboxesFull(group.GetGroupId(), full))
		}
	}
}

func (d *review) hasFullOutbox(group uint64) bool {
	return slices.ContainsFunc(d.Transfers.GetGroups(), func(g *adminv1.GroupTransfers) bool {
		return g.GetGroupId() == group && g.GetStatus().GetFull() != nil
	})
}

// outboxesFull returns the finding for a group's streams whose compaction has stopped. It names the tenants of these streams, most of
// which do not belong to the groups that the streams wait for.
func outboxesFull(group uint64, full *nodev1.FullOutboxes) *nodev1.Finding {
	to := "their tenants' groups"
	if len(full.GetDestinations()) > 0 {
		to = nodev1.GroupNames(full.GetDestinations())
	}
	return &nodev1.Finding{
		Severity: warning, Code: findingcode.OutboxFull, Subject: fmt.Sprintf("group %d", group),
		Cause: fmt.Sprintf("too many transfers wait for %s, so compaction has stopped in %s", to, full.StreamNames()),
		Consequence: "segments pile up, and queries become slower, for all tenants with data in them: " + full.TenantNames() +
			"; writes still work, and nothing is lost",
		Command: fmt.Sprintf("give %s a leader and free disk space: skerry groups; skerry nodes; "+
			"list all affected tenants: skerry transfers -group %d -limit 10000", to, group),
	}
}

func (d *review) examineOutboxes(group *adminv1.GroupTransfers, now int64) {
	var streams []string
	for _, o := range group.GetStatus().GetOutboxes() {
		name := strconv.FormatUint(uint64(o.GetStream()), 10)
		if time.Duration(now-o.GetOldest()) >= transfersLate && !slices.Contains(streams, name) {
			streams = append(streams, name)
		}
	}
	if len(streams) == 0 {
		return
	}
	first, to := group.GetStatus().GetOutboxes()[0], "its group"
	if ids := group.GetDestinations(); len(ids) > 0 && ids[0] != 0 {
		to = fmt.Sprintf("group %d", ids[0])
	}
	if group.GetStatus().GetTruncated() {
		streams = append(streams, "and perhaps others")
	}
	noun := "stream"
	if len(streams) > 1 {
		noun = "streams"
	}
	cause := fmt.Sprintf("compacted blocks of %s %s are not being transferred; the oldest transfer has waited %s (stream %d, tenant %.128q, to %s)",
		noun, strings.Join(streams, ", "), age(now, first.GetOldest()), first.GetStream(), first.GetTenant(), to)
	cause += because(first.GetError())
	d.find(&nodev1.Finding{
		Severity: warning, Code: findingcode.TransfersLate, Subject: fmt.Sprintf("group %d", group.GetGroupId()), Cause: cause,
		Consequence: "queries can still find the waiting blocks, but the blocks are not compacted further; " +
			"once a stream's outbox (its queue of transfers) is full, compaction of that stream stops",
		Command: fmt.Sprintf("check that %s has a leader, and that its nodes have free disk space: skerry groups; skerry nodes; "+
			"skerry transfers -group %d", to, group.GetGroupId()),
	})
}

// age formats the time that has passed since an event. Both arguments are Unix nanoseconds. It returns "" if the event's time is 0.
func age(now, at int64) string {
	if at == 0 {
		return ""
	}
	return waited(time.Duration(max(0, now-at)))
}

// waited formats a duration like the commands that show these backlogs.
func waited(d time.Duration) string { return words.Span(d) }
