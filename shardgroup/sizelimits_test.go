package shardgroup_test

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/statemachine"
)

func TestApprovalOfSizesStepByStep(t *testing.T) {
	onLimited(t, func(s *single, _ *planning, blocks []*metastorev1.BlockMeta) {
		t := s.t
		_, err := s.showPlan(t.Context(), "plan")
		s.check(err)
		dry, err := s.Service().ApproveRetention(t.Context(), &nodev1.ApproveRetentionRequest{GroupId: dataGroup, PlanId: "plan", DryRun: true})
		if len(dry.GetApproved()) != 1 || err != nil || !s.lists(blocks[0]) {
			t.Fatalf("a dry run returns %v, %v; the oldest block is listed: %t", dry, err, s.lists(blocks[0]))
		}

		s.mirror()
		if err := s.approvePlan(dataGroup, "plan"); status.Code(err) != codes.InvalidArgument || !s.lists(blocks[0]) {
			t.Fatalf("during a mirror, the approval returns %v", err)
		}
		s.setOwner(s.ClusterID(), "")

		s.check(s.approvePlan(dataGroup, "plan"))
		if n := s.AwaitingApproval(); n != 0 || s.lists(blocks[2]) {
			t.Errorf("right after the approval, %v index shards still wait for one", n)
		}
		named, partitions := 0, 0
		for _, listed := range tombstones(t, s.Node) {
			named += len(listed.GetTombstone().GetBlocks().GetBlocks())
			if listed.GetTombstone().GetShard() != nil {
				partitions++
			}
		}
		if named != 3 || partitions == 0 {
			t.Errorf("the tombstones name %d blocks, and cover the orphans of %d partitions", named, partitions)
		}

		again := servicesBlock("anna", blockTime.AddDate(0, 0, -7).Add(-6*time.Hour), "cart")
		again.Size = 1 << 20
		s.add(again)
		if err := s.approvePlan(dataGroup, "plan"); err == nil || !s.lists(again) {
			t.Errorf("the plan approves a second removal: %v", err)
		}
	})
}

func TestInterruptedApprovalFails(t *testing.T) {
	onLimited(t, func(s *single, p *planning, blocks []*metastorev1.BlockMeta) {
		_, err := s.showPlan(s.t.Context(), "plan")
		s.check(err)
		ctx, cancel := context.WithCancel(s.t.Context())
		defer cancel()
		p.meanwhile.Store(new(func() { cancel() }))
		_, err = s.Service().ApproveRetention(ctx, &nodev1.ApproveRetentionRequest{GroupId: dataGroup, PlanId: "plan"})
		if status.Code(err) != codes.Canceled || !s.lists(blocks[2]) {
			s.t.Errorf("the approval returns %v", err)
		}
		s.check(s.approvePlan(dataGroup, "plan"))
	})
}

// This tests the invariant oldest-goes-first, where one command could hold all removals.
func TestEachPartitionHasItsOwnCommand(t *testing.T) {
	p := &planning{periods: retention.Periods{DefaultBytes: 1}}
	onSingle(t, func(t *testing.T, s *single) {
		oldest := blockTime.AddDate(0, 0, -9)
		newer := servicesBlock("anna", oldest.AddDate(0, 0, 1), "cart")
		newer.Shard++
		s.add(servicesBlock("anna", oldest, "cart"), newer)
		_, err := s.showPlan(t.Context(), "plan")
		s.check(err)
		p.meanwhile.Store(new(func() {
			p.meanwhile.Store(nil)
			s.add(servicesBlock("anna", oldest.Add(time.Second), "cart"))
		}))
		if err := s.approvePlan(dataGroup, "plan"); err == nil || !s.lists(newer) {
			t.Errorf("the approval returns %v, and the newer block is listed: %t", err, s.lists(newer))
		}
		_, err = s.showPlan(t.Context(), "next")
		s.check(err)
		s.check(s.approvePlan(dataGroup, "next"))
	}, p.install, func(o *shardgroup.Options) { o.Retention.RemovalsMax = retention.Defaults().RemovalsMax })
}

// The room that a removal has freed belongs to the new profiles that caused it.
func TestImportRightAfterARemovalAsks(t *testing.T) {
	p := &planning{periods: retention.Periods{DefaultBytes: 2000}} // Each block has 1,000 bytes.
	onSingle(t, func(t *testing.T, s *single) {
		at := func(days int) *metastorev1.BlockMeta {
			return servicesBlock("anna", blockTime.AddDate(0, 0, days), "cart")
		}
		s.add(at(-9), at(-8))
		s.passes(2)
		s.add(servicesBlock("anna", time.Now(), "cart"))
		s.passes(1)
		s.add(at(-7))
		s.passes(2)
		if s.lists(at(-9)) || !s.lists(at(-8)) || s.AwaitingApproval() != 1 {
			t.Errorf("the old blocks are listed: %t, %t; %v wait for an approval", s.lists(at(-9)), s.lists(at(-8)), s.AwaitingApproval())
		}
	}, p.install)
}

func TestTenantThatStaysAboveItsLimitIsReported(t *testing.T) {
	onSingle(t, func(t *testing.T, s *single) {
		s.add(servicesBlock("anna", time.Now(), "cart"))
		s.passes(2)
		if report := s.Report().GetRetention().GetOverLimit(); !strings.Contains(report["anna"], "newest") {
			t.Errorf("the report is %v", report)
		}
	}, func(o *shardgroup.Options) {
		o.Retention = retention.Defaults()
		o.Retention.Periods.DefaultBytes = 1
	})
}

func TestSizeLimitFollowsTheSettingOfMerging(t *testing.T) {
	p := &planning{periods: retention.Periods{DefaultBytes: 2000}}
	onSingle(t, func(t *testing.T, s *single) {
		for i := range time.Duration(3) {
			block := servicesBlock("anna", blockTime.AddDate(0, 0, -9).Add(i*time.Minute), "cart")
			block.Datasets[0].Size = 100
			block.Datasets[0].TableOfContents = []uint64{0, 50, 50}
			s.add(block)
		}
		for i, merging := range []bool{false, true} {
			s.check(s.Pretend(func(c *clusterv1.Cluster) { c.Settings.Merging = merging }))
			if plan, err := s.showPlan(t.Context(), ""); len(plan.GetQuestions()) != 1-i || err != nil {
				t.Errorf("with merging %t, the plan asks for %v: %v", merging, plan.GetQuestions(), err)
			}
		}
	}, p.install)
}

// A copy that stayed behind would give a tenant that returns the room that it has used up since.
func TestBaselineFollowsOnlyAWholeTenant(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.foundByOptions(1, 2, func(o *shardgroup.Options) { o.RTT = 100 * time.Millisecond })
		const low, high = dataGroup, dataGroup + 1
		node := cl.node("a")
		wantHeld := func(when string, want ...uint64) {
			t.Helper()
			time.Sleep(11 * time.Second) // Leaders compare their ranges every 5 s.
			var held []uint64
			for _, group := range []uint64{low, high} {
				_, err := node.Read(t.Context(), group, statemachine.Inspect{Fn: func(v statemachine.View) error {
					stored, err := v.KeptScan(statemachine.BaselineScan)
					if bytes.Contains(stored, []byte("anna")) {
						held = append(held, group)
					}
					return err
				}})
				if err != nil {
					t.Fatal(err)
				}
			}
			if !slices.Equal(held, want) {
				t.Fatalf("%s, the groups %v have the baseline, want %v", when, held, want)
			}
		}
		move := func(lo, hi, to uint64) {
			if r := cl.cut(lo, hi); r.GetGroupId() != to {
				cl.ended(cl.move(r, to), clusterv1.Operation_STATE_DONE)
			}
		}
		adopt := func(group uint64) error {
			baseline := &nodev1.SizeBaseline{Tenant: []byte("anna"), Limit: 1, Since: time.Now().UnixNano()}
			request := &nodev1.AdoptBaselinesRequest{GroupId: group, Baselines: &nodev1.SizeBaselines{Tenants: []*nodev1.SizeBaseline{baseline}}}
			_, err := node.Service().AdoptBaselines(t.Context(), request)
			return err
		}
		lo, hi := clusterv1.TenantSpan("anna")
		middle := lo + (hi-lo)/2
		move(lo, hi, high)
		wantHeld("at first")
		if adopt(high+1) == nil || adopt(high) != nil {
			t.Fatal("only a group's leader adopts baselines")
		}
		move(lo, middle, low)
		wantHeld("while the tenant is split", high)
		move(middle, hi, low)
		wantHeld("after the move", low)
	})
}
