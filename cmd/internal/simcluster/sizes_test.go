package simcluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// playSizes plays a scene with a worker, and with a tenant for the operations.
func playSizes(t *testing.T, script func(scene, *cluster)) {
	slowtest.Skip(t)
	play(t, clusterv1.MaxFormat, func(s scene, c *cluster) {
		s.tenant = s.model.tenants[steadyTenants]
		s.touched = allTenants
		s.random = rand.New(rand.NewPCG(0, 0))
		w := &worker{simulation: s.simulation, jobs: map[string]*job{}}
		s.processes.Go(func() { w.run(s.life) })
		script(s, c)
	})
}

// judge has the model judge a query of a tenant. The query starts after all earlier events, so that their effects are certain.
func (s scene) judge(t *tenant) {
	s.t.Helper()
	time.Sleep(time.Millisecond)
	_, err := s.queryBlocks(s.life, t)
	s.must(err)
}

// exceed gives a tenant three large blocks, and a limit that only one of them fits into.
func (s scene) exceed(t *tenant) {
	s.t.Helper()
	s.must(s.addLarge(s.life, t, 6*day, 4*day, 2*day))
	s.setLimit(t, largeProfile*3/2)
}

// cut is like exceed, and approves the removal.
func (s scene) cut(t *tenant) {
	s.t.Helper()
	s.exceed(t)
	s.must(await(s.life, time.Minute, func() error { return s.enforceLimit(s.life, t, 0) }))
}

// catchUpWorkers queries the tenant until all its blocks are fully compacted, and returns the largest size that it saw.
func (s scene) catchUpWorkers() (peak uint64) {
	s.t.Helper()
	for deadline := time.Now().Add(operationTimeout); time.Now().Before(deadline); time.Sleep(s.scale.sweep) {
		blocks, err := s.queryBlocks(s.life, s.tenant)
		s.must(err)
		var size uint64
		for _, block := range blocks {
			size += block.Size * uint64(min(block.CompactionLevel, 1))
		}
		peak = max(peak, size)
		if !slices.ContainsFunc(blocks, func(b *metastorev1.BlockMeta) bool { return b.CompactionLevel < finalLevel }) {
			return peak
		}
	}
	s.t.Fatal("compaction does not catch up")
	return 0
}

// Nobody approves anything here. The model judges each query, so it notices if history goes too early.
func TestBacklogCostsNoHistory(t *testing.T) {
	playSizes(t, func(s scene, _ *cluster) {
		const limit = 5 * largeProfile
		s.must(s.addLarge(s.life, s.tenant, 9*day, 6*day, 4*day, 2*day))
		s.setLimit(s.tenant, limit)
		s.backlog(s.life, s.tenant, largeProfile/2)
		if peak := s.catchUpWorkers(); peak <= limit {
			t.Errorf("the backlog had only %d bytes, so it shows nothing", peak)
		}

		s.backlog(s.life, s.tenant, largeProfile)
		s.catchUpWorkers()
		s.must(await(s.life, 6*s.scale.sweep, func() error { return s.withinLimit(s.life, s.tenant, 0) }))
	})
}

// Tenants share segments, so a limit cannot remove one. It must not wait for its compaction either, or a single stuck
// job would suspend the limit. The segment's data goes with the first removal after its compaction.
func TestSizeLimitWaitsForNoSegment(t *testing.T) {
	playSizes(t, func(s scene, c *cluster) {
		// The model does not judge these queries, because it expects the oldest data to go first.
		levelOf := func(d *datum) (level uint32, listed bool) {
			response, err := ask(s.life, c.query.QueryMetadata, s.everything(s.tenant))
			s.must(err)
			for _, block := range response.GetBlocks() {
				if slices.Contains(s.model.dataOf(block), d) {
					return block.CompactionLevel, true
				}
			}
			return 0, false
		}
		awaitRemoval := func(d *datum) {
			s.must(await(s.life, time.Minute, func() error {
				_, err := c.approveSize(s.life, s.tenant)
				if _, listed := levelOf(d); listed {
					return errors.Join(err, fmt.Errorf("%s is still listed", d))
				}
				return nil
			}))
		}
		s.workersStopped.Store(true)
		old := s.model.sentBefore(s.tenant, 15*day)[0]
		s.must(s.addOldSegment(s.life, 1, old))
		s.exceed(s.tenant)
		awaitRemoval(s.tenant.data[services])
		if level, listed := levelOf(old); !listed || level > 0 {
			t.Fatalf("the segment's profile is listed: %v, at level %d", listed, level)
		}

		s.workersStopped.Store(false)
		s.must(await(s.life, operationTimeout, func() error {
			if level, listed := levelOf(old); listed && level == 0 {
				return errors.New("the segment is not compacted")
			}
			return nil
		}))
		s.must(s.addLarge(s.life, s.tenant, day))
		awaitRemoval(old)
	})
}

func TestRebalanceKeepsLimitedTenantWhole(t *testing.T) {
	playSizes(t, func(s scene, c *cluster) {
		const manyShards = 8
		for i := range 50 * manyShards {
			age := day + time.Duration(i/manyShards)*partition
			s.must(s.addPast(s.life, s.tenant, 1+uint32(i%manyShards), s.model.sentBefore(s.tenant, age)))
		}
		s.setLimit(s.tenant, largeProfile)
		s.must(s.rebalance(s.life))

		s.setLimit(s.tenant, 0)
		s.must(s.rebalance(s.life))
		if groups, _ := s.layout(c).GroupsOf(s.tenant.name); len(groups) == 1 {
			t.Error("the tenant stays whole even without a limit, so the test shows nothing")
		}
	})
}

// Retention has forgotten the blocks of a partition when an older block arrives, and their objects must still go.
func TestLateBlockLeavesNoObjects(t *testing.T) {
	playSizes(t, func(s scene, _ *cluster) {
		s.must(s.addPast(s.life, s.tenant, 1, s.model.sentBefore(s.tenant, day)), s.expire(s.life))
		s.must(s.addPast(s.life, s.tenant, 1, s.model.sentBefore(s.tenant, 9*day)), s.deleteTenant(s.life))
		s.finalCheck()
	})
}

// A late block cancels the tombstone of its expired partition, and the tenant's deletion then drops that partition. The
// expired objects must not wait for the tenant's newest partition, which is open for hours and then has a whole period left.
func TestDeletionDelaysNoExpiredObjects(t *testing.T) {
	playSizes(t, func(s scene, _ *cluster) {
		time.Sleep(time.Until(time.Now().Truncate(partition).Add(partition)))
		s.must(s.addPast(s.life, s.tenant, 1, s.model.sentBefore(s.tenant, -time.Since(s.model.start))))
		s.must(s.addPast(s.life, s.tenant, 1, s.model.sentBefore(s.tenant, day)), s.expire(s.life))
		s.must(s.addPast(s.life, s.tenant, 1, s.model.sentBefore(s.tenant, day)), s.deleteTenant(s.life))
		s.finalCheck()
	})
}

// Each block that the cluster takes must leave the bucket with its tenant, so it must say which ones it ignores.
func TestIgnoredBlockIsReported(t *testing.T) {
	playSizes(t, func(s scene, _ *cluster) {
		s.must(s.deleteTenant(s.life), s.addPast(s.life, s.tenant, 1, s.model.sentBefore(s.tenant, day)))
		s.finalCheck()
	})
}

// A rebuild must not put an orphaned source in the place of a removed block, because an undo would then overlap it.
func TestUndoAfterRebuildWithOrphanedSource(t *testing.T) {
	playSizes(t, func(s scene, _ *cluster) {
		_, err := s.addWithOrphan(s.life, s.tenant, 9*day)
		s.must(err)
		s.cut(s.tenant)
		time.Sleep(minAge)
		_, err = s.commands(s.live.Load()).Rebuild(s.life, s.scan(), recovery.RebuildOptions{})
		s.must(err, s.undoFor(s.life, nil))
		s.judge(s.tenant)
	})
}

func TestSizeLimitDeletesOrphans(t *testing.T) {
	playSizes(t, func(s scene, _ *cluster) {
		orphan, err := s.addWithOrphan(s.life, s.tenant, 9*day)
		s.must(err)
		s.cut(s.tenant)
		s.must(s.purge(s.life, s.tenant))
		s.model.touch(objectOf(orphan), "must be deleted", (*object).owe)
		s.finalCheck()
	})
}

func TestUndoForOneTenantSparesItsNeighbour(t *testing.T) {
	playSizes(t, func(s scene, _ *cluster) {
		// Two of these three tenants share a group.
		neighbours := s.model.tenants[steadyTenants:]
		for _, t := range neighbours {
			s.cut(t)
		}
		time.Sleep(minAge)
		for i, t := range neighbours {
			s.must(s.undoFor(s.life, t))
			s.judge(t)
			for _, other := range neighbours[i+1:] {
				s.must(s.addLarge(s.life, other, time.Hour)) // This is growth, so its removal needs no approval.
				s.must(await(s.life, 6*s.scale.sweep, func() error { return s.withinLimit(s.life, other, 0) }))
			}
		}
	})
}

func TestOneApprovalCoversOnlyThePlan(t *testing.T) {
	playSizes(t, func(s scene, c *cluster) {
		shown, later := s.model.tenants[steadyTenants:tenantCount-1], s.model.tenants[tenantCount-1]
		for _, t := range shown {
			s.exceed(t)
		}
		approve, err := c.showPlan(s.life)
		s.exceed(later)
		s.must(err, approve())
		for _, t := range shown {
			s.must(s.withinLimit(s.life, t, 0))
		}
		if s.withinLimit(s.life, later, 0) == nil {
			t.Error("the approval has also removed data that the plan did not show")
		}
	})
}

// Rolled-back disks have the tombstones of a size limit again. The catch-up must neither give up their blocks, nor lose an undo.
func TestCatchUpKeepsWhatASizeLimitRemoved(t *testing.T) {
	for _, undo := range []string{"before the rollback", "after the catch-up"} {
		t.Run("undo "+undo, func(t *testing.T) {
			playSizes(t, func(s scene, c *cluster) {
				s.cut(s.tenant)
				time.Sleep(minAge)
				s.processes.Go(func() { s.write(s.life, 1) }) // Only a cluster that gets adds writes markers.
				s.must(s.snapshot(s.life))
				if undo == "before the rollback" {
					s.must(s.undoFor(s.life, nil))
				}
				s.must(s.disaster(s.life, &remains{}, func() error {
					s.must(c.rollBack())
					c.router.start()
					s.must(s.awaitOutdated(s.life, c))
					return s.catchUpByRebuild(s.life)
				}))
				if undo == "after the catch-up" {
					s.must(s.undoFor(s.life, nil))
				}
				s.judge(s.tenant)
			})
		})
	}
}
