package shardgroup_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// These tests are about the invariant most-cautious-node-decides.

// disagreement is a cluster of three nodes with one data group, in which each node has its own overrides file.
type disagreement struct {
	*cluster
	leader, follower, third string
}

func onDisagreement(t *testing.T, change func(*shardgroup.Options), test func(*testing.T, *disagreement)) {
	simulated(t, func(t *testing.T, cl *cluster) {
		d := &disagreement{cluster: cl}
		cl.change = func(o *shardgroup.Options) {
			o.RTT, o.HeartbeatInterval, o.RetentionInterval = 200*time.Millisecond, 2*time.Second, 10*time.Second
			o.Retention, o.OverridesPath = retention.Defaults(), d.path(o.APIAddress)
			change(o)
		}
		var records []*clusterv1.Node
		for _, name := range trio {
			writeFile(t, d.path(name), "overrides: {}")
			records = append(records, cl.hello(cl.mustOpen(name, nil)).GetNode())
		}
		m := cl.founding(1, records...)
		m.Cluster.Settings.LeaderBalanceOff = true
		cl.foundWith(m)
		d.leader, d.follower = cl.leader(dataGroup)
		d.third = nextInTrio(d.follower)
		test(t, d)
	})
}

func sameOptions(*shardgroup.Options) {}

func (d *disagreement) path(name string) string { return filepath.Join(d.dir, name+".yaml") }

func (d *disagreement) give(overrides string, names ...string) {
	for _, name := range names {
		writeFile(d.t.(*testing.T), d.path(name), "overrides: "+overrides)
		d.node(name).ReloadOverrides()
	}
}

// store gives each tenant a block of 1,000 bytes, which is a little over the given number of days old.
func (d *disagreement) store(days int, tenants ...string) {
	leader := d.node(d.leader)
	for _, tenant := range tenants {
		add(d.t, leader, rangeMap(d.t, leader), servicesBlock(tenant, blockTime.AddDate(0, 0, 1-days).Add(-18*time.Hour), "cart"))
	}
}

func (d *disagreement) plan() (*nodev1.PlanRetentionResponse, error) {
	request := &nodev1.PlanRetentionRequest{GroupId: dataGroup, ByTenant: true, PlanId: "plan"}
	return d.node(d.leader).Service().PlanRetention(d.t.Context(), request)
}

// sweeps waits until the leader has run a whole sweep.
func (d *disagreement) sweeps() {
	leader := d.node(d.leader)
	for range 2 {
		from := leader.Sweeps()
		wait.For(d.t, "a sweep", func() bool { return leader.Sweeps() > from })
	}
}

// wantLeft checks which tenants have blocks after the next sweep.
func (d *disagreement) wantLeft(want string) {
	d.t.Helper()
	d.sweeps()
	left, err := d.node(d.leader).Service().TenantSizes(d.t.Context(), &nodev1.TenantSizesRequest{GroupId: dataGroup})
	var names []string
	for _, size := range left.GetTenants() {
		names = append(names, size.GetTenant())
	}
	slices.Sort(names)
	if got := strings.Join(names, " "); got != want || err != nil {
		d.t.Fatalf("left: %q, want %q: %v", got, want, err)
	}
}

// wantAsked checks for which tenants the plan requires an approval.
func (d *disagreement) wantAsked(want string) []*nodev1.RetentionQuestion {
	d.t.Helper()
	plan, err := d.plan()
	var names []string
	for _, q := range plan.GetQuestions() {
		names = append(names, q.GetTenants()...)
	}
	if got := strings.Join(names, " "); got != want || err != nil {
		d.t.Fatalf("an approval is required for %q, want %q: %v", got, want, err)
	}
	return plan.GetQuestions()
}

func TestLongestPeriodApplies(t *testing.T) {
	onDisagreement(t, sameOptions, func(t *testing.T, d *disagreement) {
		d.store(9, "anna", "audit-eu", "bert", "carl", "dora", "emil")
		d.sweeps()
		const short = "{retention_period: 9d}"
		d.give(`{anna: {retention_period: 0}, "audit-*": {retention_period: 90d}, bert: {retention_period: soon}, `+
			`dora: {retention_period: 10d}, emil: `+short+`}`, d.follower)
		all := `{anna: S, audit-eu: S, bert: S, carl: S, dora: S, emil: S}`
		d.give(strings.ReplaceAll(all, "S", short), d.leader, d.third)
		plan, err := d.plan()
		if remove := plan.GetRemove(); err != nil || len(remove) != 1 || remove[0].GetTenant() != "emil" {
			t.Errorf("the plan removes %v: %v", remove, err)
		}
		d.wantLeft("anna audit-eu bert carl dora")
		d.wantAsked("")

		// The period is shorter by less than a day for dora, and the other blocks have only just expired.
		d.give(strings.ReplaceAll(all, "S", short), d.follower)
		d.wantLeft("")
	})
}

func TestLongestDefaultApplies(t *testing.T) {
	onDisagreement(t, sameOptions, func(t *testing.T, d *disagreement) {
		d.stop(d.follower)
		d.start(d.follower, func(o *shardgroup.Options) {
			d.change(o)
			o.Retention.Periods.Default = 0
		})
		d.store(40, "anna")
		d.wantLeft("anna")
		d.wantAsked("")
		d.stop(d.follower)
		d.start(d.follower, nil)
		d.wantAsked("anna")
	})
}

func TestShorterPeriodAsksOnceAllNodesHaveIt(t *testing.T) {
	onDisagreement(t, sameOptions, func(t *testing.T, d *disagreement) {
		d.store(20, "anna")
		d.sweeps()
		d.give("{anna: {retention_period: 7d}}", d.leader, d.third)
		d.wantLeft("anna")
		d.wantAsked("")
		d.give("{anna: {retention_period: 7d}}", d.follower)
		approval := approvalOf(d.wantAsked("anna")[0])

		d.give("{}", d.third)
		if approved, err := approve(t, d.node(d.leader), false, approval); len(approved) > 0 || err != nil {
			t.Errorf("approved against a node's period: %v, %v", approved, err)
		}
		d.give("{anna: {retention_period: 7d}}", d.third)
		if approved, err := approve(t, d.node(d.leader), false, approval); len(approved) != 1 || err != nil {
			t.Errorf("approved: %v, %v", approved, err)
		}
		d.wantLeft("")
	})
}

func TestHighestSizeLimitApplies(t *testing.T) {
	onDisagreement(t, func(o *shardgroup.Options) { o.Retention.Periods.DefaultBytes = 900 }, func(t *testing.T, d *disagreement) {
		d.store(9, "anna", "bert", "carl", "dora")
		d.sweeps() // A plan needs a clock that was compared with the others.
		d.wantAsked("anna bert carl dora")
		d.give("{anna: {skerry_max_stored_bytes: 2MiB}, bert: {skerry_max_stored_bytes: 0}, carl: {retention_period: soon}}", d.third)
		request := &nodev1.ApproveRetentionRequest{GroupId: dataGroup, PlanId: "plan"}
		if _, err := d.node(d.leader).Service().ApproveRetention(t.Context(), request); err != nil {
			t.Fatal(err)
		}
		d.wantLeft("anna bert carl")
		d.wantAsked("")
	})
}

func TestSilentNodeHoldsItsPeriod(t *testing.T) {
	for name, silence := range map[string]func(*disagreement){
		"down": func(d *disagreement) { d.stop(d.third) },
		"without its file": func(d *disagreement) {
			if err := os.Remove(d.path(d.third)); err != nil {
				d.t.Fatal(err)
			}
			d.node(d.third).ReloadOverrides()
		},
	} {
		t.Run(name, func(t *testing.T) {
			onDisagreement(t, sameOptions, func(t *testing.T, d *disagreement) {
				d.store(9, "anna", "bert")
				d.give("{bert: {retention_period: 9d}}", d.third)
				d.sweeps()
				silence(d)
				d.give("{anna: {retention_period: 9d}, bert: {retention_period: 9d}}", d.leader, d.follower)
				d.wantLeft("anna")
			})
		})
	}
}

// The new leader has never swept, and the node with the longer period is down by its first sweep.
func TestLeaderAsksWhenItIsElected(t *testing.T) {
	onDisagreement(t, func(o *shardgroup.Options) { o.RetentionInterval = 30 * time.Second }, func(t *testing.T, d *disagreement) {
		d.store(9, "anna")
		d.give("{anna: {retention_period: 9d}}", d.follower, d.third)
		old := d.leader
		d.moveLeader(dataGroup)
		d.leader, _ = d.cluster.leader(dataGroup)
		time.Sleep(time.Second)
		d.stop(old)
		d.wantLeft("anna")
		d.wantAsked("")
	})
}

func TestLostNodeHoldsNothing(t *testing.T) {
	onDisagreement(t, sameOptions, func(t *testing.T, d *disagreement) {
		d.store(9, "anna")
		d.sweeps()
		lost := d.node(d.third).ID()
		d.stop(d.third)
		d.give("{anna: {retention_period: 9d}}", d.leader, d.follower)
		d.wantLeft("anna")
		d.setState(lost, clusterv1.NodeState_NODE_STATE_LOST)
		d.wantLeft("")
	})
}
