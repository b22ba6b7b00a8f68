package simcluster

import (
	"testing"
	"time"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/internal/harness/testworker/release"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// playMerges starts a scene in which the given number of merges is possible, and merging is off.
func playMerges(t *testing.T, merges int, script func(*mirrorScene)) {
	play(t, clusterv1.MaxFormat, func(base scene, c *cluster) {
		s := &mirrorScene{scene: base, skerry: c, owner: base.model.tenants[steadyTenants]}
		if s.merging().Enabled {
			t.Error("merging is on in a new cluster")
		}
		for i := range time.Duration(merges) {
			s.must(s.addMergeable(s.life, s.owner, 1, (i+1)*partition))
		}
		script(s)
	})
}

// merging returns the status after the leaders' next passes.
func (s *mirrorScene) merging() *nodev1.MergeStatus {
	time.Sleep(30 * time.Second)
	response, err := ask(s.life, s.skerry.admin.CompactionStatus, &adminv1.CompactionStatusRequest{MergingByTenant: true})
	s.must(err)
	return response.Merging
}

func (s *mirrorScene) listed() []*metastorev1.BlockMeta {
	response, err := ask(s.life, s.skerry.query.QueryMetadata, s.everything(s.owner))
	s.must(err)
	return response.Blocks
}

func TestMergingFollowsItsSetting(t *testing.T) {
	slowtest.Skip(t)
	playMerges(t, 2, func(s *mirrorScene) {
		size := func() (bytes uint64) {
			for _, block := range s.listed() {
				bytes += block.Size
			}
			return bytes
		}
		before := size()
		for _, on := range []bool{false, true, false} {
			s.must(s.skerry.setMerging(s.life, on))
			if m := s.merging(); m.Enabled != on || !m.Counted || m.BlocksWaiting != 6 || m.BytesWaiting != before {
				s.t.Errorf("with merging=%v and no worker: %v", on, m)
			}
		}
		if jobs := s.poll(s.skerry); jobs > 0 {
			s.t.Errorf("%d jobs while merging is off", jobs)
		}
		s.must(s.skerry.setMerging(s.life, true))
		s.workAs(release.V24Footers, 3*time.Minute)
		if m := s.merging(); m.BlocksWaiting > 0 || m.BlocksSaved != 4 || m.BytesSaved != int64(before-size()) {
			s.t.Errorf("after the merges: %v", m)
		} else if all := m.Tenants; len(all) != 1 || all[0].BlocksSaved != 4 || all[0].BytesSaved != m.BytesSaved {
			s.t.Errorf("the tenants' savings are %v", all)
		}
		// Late blocks are merged with each other, and not with the earlier result.
		s.must(s.addMergeable(s.life, s.owner, 1, partition+time.Hour))
		s.work(3 * time.Minute)
		if blocks := s.listed(); len(blocks) != 3 || blocks[0].CompactionLevel != 4 {
			s.t.Errorf("after late blocks: %v", blocks)
		}
		if s.must(s.deleteWhole(s.skerry, s.owner)); len(s.merging().Tenants) > 0 {
			s.t.Error("a deleted tenant keeps its savings")
		}
	})
}

// This tests the invariant half-stays-free, with a worker whose jobs never end.
func TestMergesLeaveHalfOfTheFreeSlots(t *testing.T) {
	slowtest.Skip(t)
	for slots, want := range map[uint32]int{1: 1, 2: 1, 9: 4} {
		playMerges(t, 9, func(s *mirrorScene) {
			s.must(s.skerry.setMerging(s.life, true))
			request := &metastorev1.PollCompactionJobsRequest{JobCapacity: slots}
			for range 10 {
				time.Sleep(pollInterval)
				response, err := ask(s.life, s.skerry.compaction.PollCompactionJobs, request)
				s.must(err)
				request = &metastorev1.PollCompactionJobsRequest{JobCapacity: slots - uint32(len(response.Assignments))}
				for _, a := range response.Assignments {
					request.StatusUpdates = append(request.StatusUpdates, &metastorev1.CompactionJobStatusUpdate{
						Name: a.Name, Token: a.Token, Status: metastorev1.CompactionJobStatus_COMPACTION_STATUS_IN_PROGRESS,
					})
				}
			}
			if len(request.StatusUpdates) != want {
				s.t.Errorf("merges hold %d of %d slots, want %d", len(request.StatusUpdates), slots, want)
			}
		})
	}
}

// A lone worker with one slot merges, but for at most half of the time. Its jobs take six polls.
func TestSingleSlotIsSharedInTime(t *testing.T) {
	slowtest.Skip(t)
	playMerges(t, 9, func(s *mirrorScene) {
		s.must(s.skerry.setMerging(s.life, true))
		const polls, jobPolls = 60, 6
		var held *metastorev1.CompactionJobAssignment
		busy := 0
		for range polls {
			time.Sleep(pollInterval)
			request := &metastorev1.PollCompactionJobsRequest{JobCapacity: 1}
			if held != nil && busy%jobPolls != 0 {
				request.JobCapacity = 0
				request.StatusUpdates = []*metastorev1.CompactionJobStatusUpdate{
					{Name: held.Name, Token: held.Token, Status: metastorev1.CompactionJobStatus_COMPACTION_STATUS_IN_PROGRESS},
				}
			}
			response, err := ask(s.life, s.skerry.compaction.PollCompactionJobs, request)
			s.must(err)
			if held = nil; len(response.Assignments) > 0 {
				held = response.Assignments[0]
				busy++
			}
		}
		if busy < 2*jobPolls || busy > (polls+jobPolls)/2 {
			s.t.Errorf("merges hold the slot in %d of %d polls", busy, polls)
		}
	})
}

// One of three sources has lost its object. An old worker then fails, and a new one merges the other two.
func TestFailingMergeEnds(t *testing.T) {
	slowtest.Skip(t)
	for version, want := range map[release.Version]struct{ failed, listed int }{release.V22: {3, 4}, release.V25: {0, 3}} {
		playMerges(t, 2, func(s *mirrorScene) {
			s.model.bucket.spoil(objectOf(s.listed()[0]), nil)
			s.must(s.skerry.setMerging(s.life, true))
			s.workAs(version, 6*time.Minute)
			m := s.merging()
			if m.BlocksWaiting > 0 || int(m.BlocksFailed) != want.failed || len(s.listed()) != want.listed || s.poll(s.skerry) > 0 {
				s.t.Errorf("%+v: %d blocks, and %v", version, len(s.listed()), m)
			}
		})
	}
}

func TestMergingIsOffAfterAnUpgrade(t *testing.T) {
	play(t, clusterv1.TenthFormat, func(base scene, c *cluster) {
		s := &mirrorScene{scene: base, skerry: c}
		s.wantError(c.setMerging(s.life, true), "skerry upgrade finalize")
		if s.must(s.finalize(s.life)); s.merging().Enabled {
			s.t.Error("the upgrade has turned merging on")
		}
		s.must(c.changeSettings(s.life, func(settings *clusterv1.Settings) {
			if bound := settings.MergeDatasetBound(); bound != clusterv1.MinMergeDatasetBytes {
				s.t.Errorf("the upgrade has raised the bound to %d", bound)
			}
		}))
	})
}
