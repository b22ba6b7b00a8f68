package simcluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/cmd/internal/repair"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// walkTime covers two samples of the object check, with their rests. A sample has all blocks of a small index.
const walkTime = 6 * time.Minute

// addBlocks adds blocks of one level, and returns the names of all objects in the order of their creation.
func (s scene) addBlocks(c *cluster, level uint32, n int) (names []string) {
	owner, prefix := s.model.tenants[steadyTenants].name, blockobject.BlockPrefix
	if level == 0 {
		owner, prefix = "", blockobject.SegmentPrefix
	}
	for range n {
		s.must(s.addBlock(c, owner, level))
	}
	for entry, err := range s.objects.List(s.life, objects.ListOptions{Prefix: prefix}) {
		s.must(err)
		names = append(names, entry.Name)
	}
	return names
}

// wantBroken waits, and compares doctor's findings about objects with pairs of a code and an object.
func (s scene) wantBroken(c *cluster, wait time.Duration, when string, want ...string) {
	s.t.Helper()
	time.Sleep(wait)
	state, err := c.state(s.life)
	s.must(err)
	var got []string
	for _, f := range state.GetFindings() {
		if _, isObject := blockobject.Parse(f.GetSubject()); isObject && strings.Contains(f.GetCommand(), "block remove -dry-run "+f.GetSubject()) {
			got = append(got, f.GetCode(), f.GetSubject())
		}
	}
	if !slices.Equal(got, want) {
		s.t.Fatalf("%s: doctor finds %q, want %q", when, got, want)
	}
}

// changeLeaders cuts off each node in turn, so that every group elects another leader.
func (s scene) changeLeaders(c *cluster) {
	for _, m := range c.members() {
		_, end := s.partition([]*machine{m}, true)
		time.Sleep(recoveryTime)
		end()
	}
}

func (s scene) remove(c *cluster, options repair.RemoveOptions, names ...string) ([]*recovery.Removal, error) {
	var lists []*metastorev1.BlockList
	for _, name := range names {
		at, _ := blockobject.Parse(name)
		lists = append(lists, &metastorev1.BlockList{Tenant: strings.TrimPrefix(at.Directory, "anonymous"), Shard: at.Shard, Blocks: []string{at.ID.String()}})
	}
	return repair.RemoveBlocks(s.life, s.commands(c), lists, options)
}

func TestLostObjectsAreFoundAndRemoved(t *testing.T) {
	slowtest.Skip(t)
	play(t, clusterv1.MaxFormat, func(s scene, c *cluster) {
		names := s.addBlocks(c, 3, 5)
		gone, cut, returns, healthy := names[0], names[1], names[2], names[3]
		content, err := s.objects.Get(s.life, returns, 1<<20)
		s.must(err, s.objects.Delete(s.life, gone), s.objects.Put(s.life, cut, []byte("cut")), s.objects.Delete(s.life, returns))
		s.wantBroken(c, walkTime, "after the loss", "object-absent", gone, "object-absent", returns, "object-resized", cut)
		s.changeLeaders(c)
		s.wantBroken(c, recoveryTime, "under new leaders", "object-absent", gone, "object-absent", returns, "object-resized", cut)
		s.must(s.objects.Put(s.life, returns, content))
		s.wantBroken(c, walkTime/2, "after a copy was put back", "object-absent", gone, "object-resized", cut)

		check := func(bucket objects.Bucket, options recovery.CheckOptions) (*recovery.ScanReport, error) {
			return s.commands(c).CheckObjects(s.life, recovery.Scan{Bucket: bucket, Listed: 10}, options)
		}
		// Each wrong bucket is refused for another reason.
		for why, copied := range map[string][]string{
			"skerry-owner.json that names": names[1:],
			"it lacks 4":                   {"skerry-owner.json", healthy},
			"it lacks the newest":          {"skerry-owner.json", cut, returns, healthy},
		} {
			wrong := newBucket("wrong")
			for _, name := range copied {
				content, err := s.objects.Get(s.life, name, 1<<20)
				s.must(err, wrong.Put(s.life, name, content))
			}
			if _, err := check(wrong, recovery.CheckOptions{DropAbsent: true}); err == nil || !strings.Contains(err.Error(), why) {
				s.t.Fatalf("with a wrong bucket: %v, want %q", err, why)
			}
		}
		if _, err := s.remove(c, repair.RemoveOptions{}, healthy, strings.Replace(healthy, "/1/", "/2/", 1)); err == nil {
			s.t.Fatal("an unknown block was accepted")
		}
		planned, err := s.remove(c, repair.RemoveOptions{DryRun: true, Bucket: s.objects}, gone, cut, healthy, healthy)
		s.must(err)
		for i, want := range []string{"no: the bucket", "no: the footer", "only with -leave-out"} {
			if len(planned) != 3 || planned[i].Removed || planned[i].Bytes == 0 || !strings.HasPrefix(planned[i].Rebuild, want) {
				s.t.Fatalf("block %d of %d in the dry run is %+v, want %q", i, len(planned), planned[i], want)
			}
		}
		planned, err = s.remove(c, repair.RemoveOptions{DryRun: true, DeleteObjects: true, Bucket: s.objects}, gone, cut, healthy)
		s.must(err)
		for i, want := range []string{"absent", fmt.Sprintf("3 of %d bytes, corrupt footer", planned[1].Bytes),
			fmt.Sprintf("%d of %[1]d bytes, readable footer", planned[2].Bytes)} {
			if planned[i].State != want || !strings.Contains(planned[i].Rebuild, "tombstone") {
				s.t.Fatalf("block %d in the dry run with -delete-object is %+v, want %q", i, planned[i], want)
			}
		}
		report, err := check(s.objects, recovery.CheckOptions{DropAbsent: true, DryRun: true})
		if !errors.Is(err, recovery.ErrProblems) || report.Entries != 5 || report.DroppableBytes != planned[0].Bytes || len(report.Remedies) != 2 {
			s.t.Fatalf("after refusals and dry runs: %v, %+v", err, report)
		}

		_, err = s.remove(c, repair.RemoveOptions{DeleteObjects: true}, cut)
		s.must(err)
		report, err = check(s.objects, recovery.CheckOptions{DropAbsent: true})
		if err != nil || report.Verdicts[rebuild.Dropped] != 1 || report.Verdicts[rebuild.Tombstoned] != 1 || report.Verdicts[rebuild.Indexed] != 3 {
			s.t.Fatalf("-drop-absent: %v, %+v", err, report)
		}
		s.wantBroken(c, recoveryTime, "after the removals")

		_, err = s.remove(c, repair.RemoveOptions{}, healthy)
		s.must(err)
		report, err = s.commands(c).Rebuild(s.life, recovery.Scan{Bucket: s.objects}, recovery.RebuildOptions{})
		if err != nil || report.Verdicts[rebuild.Added] != 0 || report.Verdicts[rebuild.Excluded] != 1 {
			s.t.Fatalf("a rebuild must leave the removed block out: %v, %+v", err, report)
		}
		var decisions recovery.Decisions
		decisions.LeaveOut = s.recordIDs("removal")
		report, err = s.commands(c).Rebuild(s.life, recovery.Scan{Bucket: s.objects}, recovery.RebuildOptions{Decisions: decisions})
		if err != nil || report.Verdicts[rebuild.Added] != 1 {
			s.t.Fatalf("with -leave-out a rebuild must bring back only the block whose object was kept: %v, %+v", err, report)
		}

		// A folder that is not mounted shows neither objects nor the owner record.
		for _, name := range append(names[1:], "skerry-owner.json") {
			s.must(s.objects.Delete(s.life, name))
		}
		s.wantBroken(c, walkTime, "without the owner record")
	})
}

func withoutResult(a *metastorev1.CompactionJobAssignment) *metastorev1.CompactionJobStatusUpdate {
	return &metastorev1.CompactionJobStatusUpdate{
		Name: a.Name, Token: a.Token, Status: metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS,
		CompactedBlocks: &metastorev1.CompactedBlocks{SourceBlocks: &metastorev1.BlockList{}},
	}
}

// failJobs plays a worker that reports success without a result, as Pyroscope's does for a lost object.
func (s scene) failJobs(c *cluster, times int) {
	request := &metastorev1.PollCompactionJobsRequest{}
	for deadline := time.Now().Add(time.Hour); times > 0 || request.StatusUpdates != nil; time.Sleep(pollInterval) {
		request.JobCapacity = uint32(min(times, 1))
		response, err := ask(s.life, c.compaction.PollCompactionJobs, request)
		s.must(err)
		if time.Now().After(deadline) {
			s.t.Fatalf("the worker got %d jobs too few", times)
		}
		request.StatusUpdates = nil
		for _, a := range response.GetAssignments() {
			request.StatusUpdates = append(request.StatusUpdates, withoutResult(a))
			times--
		}
	}
}

func TestFailedJobsNameTheirBlock(t *testing.T) {
	slowtest.Skip(t)
	play(t, clusterv1.MaxFormat, func(s scene, c *cluster) {
		// The first walk starts minutes later, so only the failed job can point to the object.
		names := s.addBlocks(c, 0, 3)
		s.must(s.objects.Delete(s.life, names[1]))
		s.failJobs(c, 1)
		s.wantBroken(c, recoveryTime, "after one failed job", "object-absent", names[1])
		_, err := s.remove(c, repair.RemoveOptions{}, names...)
		s.must(err)

		// This object has its size, so only its jobs show that it is damaged. Five failures halve a job of 32 blocks to one.
		damaged := s.addBlocks(c, 1, 1)[0]
		s.failJobs(c, 5)
		s.wantBroken(c, recoveryTime, "while the block may have failed beside others")
		s.failJobs(c, 1)
		s.wantBroken(c, recoveryTime, "after six failed jobs", "block-fails-compaction", damaged)
		_, err = s.remove(c, repair.RemoveOptions{}, damaged)
		s.must(err)
		s.wantBroken(c, recoveryTime, "after the removal")
	})
}

// The suspects are more than a node can check in one rest.
func TestManyFailedJobsHideNoLostObject(t *testing.T) {
	slowtest.Skip(t)
	play(t, clusterv1.MaxFormat, func(s scene, c *cluster) {
		const suspects = 400
		last := s.addBlocks(c, 0, suspects)[suspects-1]
		s.must(s.objects.Delete(s.life, last))
		failed := &metastorev1.PollCompactionJobsRequest{}
		for polls, sources := 0, 0; sources < suspects; polls++ {
			if polls == 100 {
				s.t.Fatalf("the jobs have only %d sources", sources)
			}
			time.Sleep(pollInterval)
			response, err := ask(s.life, c.compaction.PollCompactionJobs, &metastorev1.PollCompactionJobsRequest{JobCapacity: suspects})
			s.must(err)
			for _, job := range response.GetCompactionJobs() {
				sources += len(job.GetSourceBlocks())
			}
			for _, a := range response.GetAssignments() {
				failed.StatusUpdates = append(failed.StatusUpdates, withoutResult(a))
			}
		}
		_, err := ask(s.life, c.compaction.PollCompactionJobs, failed)
		s.must(err)
		s.wantBroken(c, walkTime, "before the walk gets to the last suspect", "object-absent", last)

		waiting := s.addBlocks(c, 0, 1)[suspects-1]
		s.must(s.objects.Delete(s.life, waiting))
		s.wantBroken(c, 3*walkTime, "after a walk", "object-absent", last, "object-absent", waiting)
	})
}

// A lifecycle rule may remove the object of expired data before retention removes its block.
func TestExpiredObjectIsNotLost(t *testing.T) {
	slowtest.Skip(t)
	play(t, clusterv1.MaxFormat, func(s scene, c *cluster) {
		name, tenant := s.addBlocks(c, 3, 1)[0], s.model.tenants[steadyTenants]
		s.model.locked(func() { tenant.period = time.Second })
		time.Sleep(time.Minute)
		s.must(s.objects.Delete(s.life, name))
		s.wantBroken(c, walkTime, "with expired data")
		s.model.locked(func() { tenant.period = 0 })
		s.wantBroken(c, walkTime, "without retention", "object-absent", name)
	})
}
