package doctor

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/internal/findingcode"
	"github.com/skerrydb/skerry/internal/shell"
	"github.com/skerrydb/skerry/planner"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// spreadAfter is how long a new overrides file may take to reach all nodes.
const spreadAfter = 5 * time.Minute

// retention reports problems with the nodes' retention settings. They can differ, because each node has its own copy of the
// overrides file.
func (d *diagnosis) retention() {
	stopped, faulty, following, concerned := alike{}, alike{}, alike{}, alike{}
	concerns := map[string]*nodev1.LimitsConcern{}
	tenants, spreading := map[string]uint32{}, false
	for _, n := range d.Nodes {
		r := n.Report.GetRetention()
		if !n.Alive || r == nil {
			continue
		}
		d.unanswered(r.GetQuestions())
		d.undeleted(r.GetUndeleted())
		d.overdue(n.ID, r)
		for _, tenant := range slices.Sorted(maps.Keys(r.GetOverLimit())) {
			d.find(warning, findingcode.SizeLimitExceeded, fmt.Sprintf("tenant %q", tenant), r.OverLimit[tenant],
				"the tenant can take more of the bucket than its limit; its writes are still accepted",
				"if the limit waits for compaction, add workers; otherwise raise the limit, or make the tenant send less; "+
					"to put it into one group: "+
					shell.Command("tenants isolate -dry-run", tenant))
		}
		for _, concern := range r.GetConcerns() {
			concerned.add(n.ID, concern.GetCause())
			concerns[concern.GetCause()] = concern
		}
		faults := strings.Join(r.GetFaults(), "; ")
		if more := int(r.GetFaultCount()) - len(r.GetFaults()); more > 0 {
			faults += fmt.Sprintf("; and %d more", more)
		}
		if r.GetStopped() {
			stopped.add(n.ID, faults)
			continue
		}
		if faults != "" {
			faulty.add(n.ID, faults)
			tenants[faults] = r.GetTenantsInDoubt()
		}
		following.add(n.ID, periods(r))
		spreading = spreading || r.GetUnchangedFor() > 0 && r.GetUnchangedFor() < int64(spreadAfter)
	}
	d.findAlike(stopped, warning, findingcode.OverridesUnusable,
		"no data expires in the groups that these nodes lead", "correct the overrides file: it is reloaded automatically")
	for _, same := range faulty.all {
		consequence := "these limits are not enforced"
		if n := tenants[same.text]; n > 0 {
			consequence = fmt.Sprintf("no data expires for %s", count(int(n), "tenant"))
		}
		d.find(warning, findingcode.OverridesWrong, same.subject(), same.text, consequence+" in the groups that these nodes lead",
			"correct the overrides file: it is reloaded automatically")
	}
	for _, same := range concerned.all {
		d.find(warning, findingcode.LimitsDoubtful, same.subject(), same.text, concerns[same.text].GetConsequence(), concerns[same.text].GetRemedy())
	}
	if len(following.all) > 1 && !spreading {
		var parts []string
		for i, same := range following.all {
			if i == namesMax {
				parts = append(parts, fmt.Sprintf("and %d others", len(following.all)-i))
				break
			}
			text, _, _ := strings.Cut(same.text, "\x00")
			parts = append(parts, same.subject()+": "+text)
		}
		d.find(warning, findingcode.RetentionDiffers, "cluster", "nodes have different retention periods or size limits: "+strings.Join(parts, "; "),
			"each tenant's longest period and highest size limit apply, so data may stay longer than intended",
			"give all nodes the same -retention-period and the same -runtime-config.file")
	}
}

// unanswered reports the removals by retention that are waiting for an operator's approval.
func (d *diagnosis) unanswered(questions []*nodev1.RetentionQuestion) {
	for _, q := range questions {
		if q.GetSizeLimit() > 0 && len(q.GetTenants()) == 1 {
			d.find(warning, findingcode.RetentionAsks, fmt.Sprintf("tenant %q", q.Tenants[0]), q.GetReason(),
				"the data is kept until its removal is approved, and the tenant grows beyond its size limit",
				"to see which data is affected, and how to approve its removal: "+shell.Command("retention plan -tenant ?", q.Tenants[0]))
			continue
		}
		d.findTogether(q.GetGroupId(), warning, findingcode.RetentionAsks,
			fmt.Sprintf("an unexpectedly large amount of data is past its retention period of %s: old data was imported or rebuilt, a clock has jumped, "+
				"retention has not run for a long time, or the period has become shorter or is less than 6h", days(q.GetPeriod())),
			"the data is kept until its removal is approved", "to see which data is affected, and how to approve its removal: skerry retention plan")
	}
}

// overdue reports the tenants whose data stays well past its period, in the groups that a node leads.
func (d *diagnosis) overdue(node string, r *nodev1.RetentionReport) {
	const consequence = "the data can still be queried, and stays in the bucket"
	for _, data := range r.GetOverdue() {
		cause := fmt.Sprintf("data should have expired at %v: %s", planner.Time(data.GetDue()), data.GetReason())
		remedy := "see what holds it, and what needs an approval: skerry retention plan"
		switch data.GetCause() {
		case nodev1.OverdueData_CAUSE_WRONG_DATE:
			remedy = "check the clocks of the nodes and of the sender; if the block's dates are really wrong, correct the " +
				"sender's clock, and remove the block, with all its profiles: " + shell.Command("block remove -dry-run -delete-object", data.GetObject())
		case nodev1.OverdueData_CAUSE_NOT_COMPACTED:
			remedy = "the data is in segments, which tenants share; find out why they are not compacted: skerry compaction status"
		case nodev1.OverdueData_CAUSE_NOT_SWEPT:
			remedy = "remove that cause on node " + node + "; if the data is meant to stay, set a longer retention period, or 0"
		}
		d.find(warning, findingcode.RetentionOverdue, fmt.Sprintf("tenant %q", data.GetTenant()), cause, consequence, remedy)
	}
	if more := int(r.GetOverdueTenants()) - len(r.GetOverdue()); more > 0 {
		d.find(warning, findingcode.RetentionOverdue, "node "+node, fmt.Sprintf("data of at least %s should have expired too", count(more, "more tenant")),
			consequence, "skerry retention plan")
	}
}

// undeleted reports objects that still exist, or cannot be checked, although a worker has reported them as deleted. Nodes
// check all objects of deleted tenants, and samples of the others.
func (d *diagnosis) undeleted(groups []*nodev1.UndeletedObjects) {
	const consequence = "replaced, expired and deleted data may remain in the bucket; only a deleted tenant's tombstones are handed out again"
	for _, u := range groups {
		cause := fmt.Sprintf("a worker reported objects as deleted, but %s still exists", u.GetObject())
		remedy := `look for "failed to delete block" in the compaction-workers' logs, and grant the workers permission to delete objects` +
			"; then, with the nodes' storage settings, find what they have left: skerry check objects -leftovers"
		if u.GetError() != "" {
			cause = "a worker reported objects as deleted, but the bucket cannot be checked: " + u.GetError()
			remedy = "grant the nodes permission to read and list blocks/ and segments/ in the bucket; see: skerry check bucket"
		}
		d.findTogether(u.GetGroupId(), warning, findingcode.ObjectsNotDeleted, cause, consequence, remedy)
	}
}

// periods returns a string by which nodes with the same retention settings are grouped. It consists of a description of the
// settings for operators, a NUL byte, and the settings' digest.
func periods(r *nodev1.RetentionReport) string {
	return fmt.Sprintf("%s, %s with a tenant-specific period\x00%x", days(r.GetDefaultPeriod()), count(int(r.GetTenants()), "tenant"), r.GetDigest())
}

// days formats a retention period that is given in nanoseconds.
func days(nanoseconds int64) string {
	const day = 24 * time.Hour
	switch period := time.Duration(nanoseconds); {
	case period <= 0:
		return "for ever"
	case period%day == 0:
		return fmt.Sprintf("%dd", period/day)
	default:
		return span(period)
	}
}

// alike groups nodes by the text of their finding, so that each text is reported once.
type alike struct{ all []*nodesAlike }

type nodesAlike struct {
	text  string
	nodes []string
}

func (a *alike) add(node, text string) {
	for _, same := range a.all {
		if same.text == text {
			if !slices.Contains(same.nodes, node) {
				same.nodes = append(same.nodes, node)
			}
			return
		}
	}
	a.all = append(a.all, &nodesAlike{text, []string{node}})
}

func (n *nodesAlike) subject() string { return nodeNames(n.nodes, namesMax) }

// nodeNames names at most limit nodes, and counts the others.
func nodeNames(nodes []string, limit int) string {
	if len(nodes) == 1 {
		return "node " + nodes[0]
	}
	named := min(len(nodes), limit)
	subject := "nodes " + strings.Join(nodes[:named], ", ")
	if more := len(nodes) - named; more > 0 {
		subject += fmt.Sprintf(" and %d more", more)
	}
	return subject
}
