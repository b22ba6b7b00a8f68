package simcluster

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/internal/harness/testworker/release"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// datasets returns the owner's datasets that queries find, each as BLOCK/SERVICE.
func (s *mirrorScene) datasets() (all []string) {
	response, err := ask(s.life, s.skerry.query.QueryMetadata, s.everything(s.owner))
	s.must(err)
	for _, block := range response.GetBlocks() {
		for _, d := range block.Datasets {
			if service := block.StringAt(d.Name); service != "" {
				all = append(all, block.Id+"/"+service)
			}
		}
	}
	return slices.Sorted(slices.Values(all))
}

func (s *mirrorScene) operator() metastorev1.CompactionOperatorClient {
	return metastorev1.CompactionOperatorClient{Conn: s.skerry.conn}
}

func (s *mirrorScene) deleteDatasets(request *metastorev1.DeleteDatasetsRequest) *metastorev1.DeleteDatasetsResponse {
	request.Tenant = s.owner.name
	response, err := ask(s.life, s.operator().DeleteDatasets, request)
	s.must(err)
	return response
}

// likeProfilecli deletes, and makes the checks after which profilecli reports success.
func (s *mirrorScene) likeProfilecli(request *metastorev1.DeleteDatasetsRequest) *metastorev1.DeleteDatasetsResponse {
	s.t.Helper()
	response := s.deleteDatasets(request)
	jobs, err := ask(s.life, s.operator().ListCompactionJobs, &metastorev1.ListCompactionJobsRequest{Tenant: s.owner.name})
	s.must(err)
	awaited := slices.ContainsFunc(jobs.GetJobs(), func(info *metastorev1.CompactionJobInfo) bool {
		return slices.Contains(response.ScheduledJobNames, info.GetJob().GetName())
	})
	request.DryRun = true
	left := s.deleteDatasets(request).GetMatchedBlocksCount()
	if uint64(len(response.ScheduledJobNames)) < uint64(response.MatchedBlocksCount) || awaited || left > 0 {
		s.t.Errorf("profilecli would fail or wait: %d blocks are left after %v", left, response)
	}
	return response
}

// matchedByPyroscope is the rule of Pyroscope 2.5: the block's range decides, in nanoseconds and with both ends.
func matchedByPyroscope(block *metastorev1.BlockMeta, service string, r *metastorev1.DeleteDatasetsRequest) bool {
	overlaps := block.MinTime*1e6 <= r.MaxTime && block.MaxTime*1e6 >= r.MinTime
	return overlaps && block.CompactionLevel >= max(1, r.MinCompactionLevel) &&
		regexp.MustCompile("^(?:"+r.Filter.ServiceNameRegex+")$").MatchString(service)
}

// The windows start and end within a nanosecond of a dataset's ends, and some lie between a block's datasets.
func TestWindowRemovesWhatPyroscopeRemoves(t *testing.T) {
	playServices(t, func(s *mirrorScene) {
		random := rand.New(rand.NewPCG(15, 15))
		var blocks []*metastorev1.BlockMeta
		var edges []int64
		for i := range 12 {
			var data []*datum
			for _, service := range random.Perm(60) {
				d := s.profiles(s.owner)[0]
				d.service, data = fmt.Sprint("round-", service/3, "-", service%3), append(data, d)
			}
			block := s.put(s.skerry, s.write(uint32(3-i/4), data))
			blocks, edges = append(blocks, block), append(edges, block.MinTime*1e6, block.MaxTime*1e6)
		}
		removed := 0
		for round := range 20 {
			ends := []int64{edges[random.IntN(len(edges))], edges[random.IntN(len(edges))]}
			if round%4 == 0 {
				ends[1] = ends[0]
			}
			ends[0], ends[1] = ends[0]+random.Int64N(3)-1, ends[1]+random.Int64N(3)-1
			request := &metastorev1.DeleteDatasetsRequest{
				MinTime: slices.Min(ends), MaxTime: slices.Max(ends), MinCompactionLevel: uint32(max(0, random.IntN(7)-3)),
				Filter: &metastorev1.DeleteFilter{ServiceNameRegex: fmt.Sprintf("round-%d-[01]", round)},
			}
			want, matched := s.datasets(), map[string]bool{}
			before := len(want)
			for _, block := range blocks {
				for _, d := range block.Datasets {
					if service := block.StringAt(d.Name); matchedByPyroscope(block, service, request) {
						matched[block.Id] = true
						want = slices.DeleteFunc(want, func(name string) bool { return name == block.Id+"/"+service })
					}
				}
			}
			var reported []string
			for _, b := range s.likeProfilecli(request).GetBlocks() {
				reported = append(reported, b.BlockId)
			}
			slices.Sort(reported)
			if got := s.datasets(); !slices.Equal(got, want) || !slices.Equal(reported, slices.Sorted(maps.Keys(matched))) {
				s.t.Fatalf("%v leaves %d datasets, want %d; it reports the blocks %v, want %v", request, len(got), len(want), reported, matched)
			}
			removed += before - len(want)
		}
		if removed < 50 {
			s.t.Errorf("the windows have removed only %d datasets", removed)
		}
	})
}

// A cutoff cannot spare a block of a low level and cover a newer one. profilecli then says that the deletion is incomplete.
func TestMinimumLevelSparesOlderBlocksToo(t *testing.T) {
	playServices(t, func(s *mirrorScene) {
		for _, level := range []uint32{3, 1, 3} {
			s.ofServices(level, "cart")
		}
		before := s.datasets()
		response := s.deleteDatasets(&metastorev1.DeleteDatasetsRequest{
			MaxTime: math.MaxInt64, MinCompactionLevel: 2, Filter: &metastorev1.DeleteFilter{ServiceNameRegex: "cart"},
		})
		if !slices.Equal(s.datasets(), before[1:]) || response.MatchedBlocksCount != 2 || len(response.ScheduledJobNames) != 1 {
			s.t.Errorf("of %v, %v are left after %v", before, s.datasets(), response)
		}
	})
}

// What arrives while DeleteDatasets runs is kept, and fails no verification. A later dry run shows it.
func TestDeleteDatasetsBesideASendingService(t *testing.T) {
	for _, from := range []int64{0, 1} {
		playServices(t, func(s *mirrorScene) {
			s.ofServices(0, "cart")
			time.Sleep(time.Second)
			sent := make(chan struct{})
			go func() {
				defer close(sent)
				s.ofServices(0, "cart", "cart-2") // This takes a second.
			}()
			request := &metastorev1.DeleteDatasetsRequest{
				MinTime: from, MaxTime: math.MaxInt64, Filter: &metastorev1.DeleteFilter{ServiceNameRegex: "cart.*"},
			}
			s.likeProfilecli(request)
			s.wantServices(s.skerry, "cart", "cart-2")
			<-sent
			time.Sleep(20 * time.Second)
			if later := s.deleteDatasets(request); later.MatchedDatasetsCount != 2 {
				s.t.Errorf("a later dry run returns %v", later)
			}
		})
	}
}

// This tests the invariants windows-hold and done-stays-done. Each level has blocks before, in and after the window,
// which would all fit into one job.
func TestWindowHoldsThroughCompaction(t *testing.T) {
	for _, version := range []release.Version{release.V25, release.V22} {
		playServices(t, func(s *mirrorScene) {
			var window [2]time.Time
			var want []string
			for side := range 3 {
				time.Sleep(2 * profileLength)
				if side == 1 {
					window[0] = time.Now()
				}
				for _, level := range []uint32{0, 0, 1, 2} {
					s.ofServices(level, "cart", "mail")
					s.put(s.skerry, s.write(0, s.profiles(s.model.tenants[0])))
					if want = append(want, "mail"); side != 1 {
						want = append(want, "cart")
					}
				}
				if side == 1 {
					window[1] = time.Now()
				}
			}
			slices.Sort(want)
			request := &adminv1.DeleteServiceRequest{
				Tenant: s.owner.name, Service: "cart", From: window[0].UnixMilli(), To: window[1].UnixMilli(),
			}
			affected, err := ask(s.life, s.skerry.admin.DeleteService, request)
			if s.must(err); affected.Blocks != 4 || affected.Segments != 2 {
				s.t.Errorf("the deletion affects %v", affected)
			}
			copied := s.restored(s.saved(s.skerry), recovery.TakeOver{})
			s.wantServices(copied, want...)
			s.must(copied.uninstall())

			var done *nodev1.ServiceDeletion
			for range 12 {
				s.workAs(version, time.Minute)
				s.wantServices(s.skerry, want...)
				if d := s.deletionIn(s.skerry); d.State() == "done" {
					done = d
				} else if done != nil {
					s.t.Fatalf("the compaction of other blocks has opened the deletion again: %v", d)
				}
			}
			if done == nil || done.From != request.From || done.To != request.To {
				s.t.Errorf("the deletion is %v", s.deletionIn(s.skerry))
			}
			inWindow := func(d *datum) bool { return d.made.After(window[0]) && d.made.Before(window[1]) }
			for name, o := range s.model.objects {
				if s.model.bucket.has(name) && slices.ContainsFunc(o.data[s.owner.name+"/cart"], inWindow) {
					s.t.Errorf("%s still has the window's data", name)
				}
			}
		})
	}
}

// A worker has a job with a segment from before the window and one in it, when the window is deleted.
func TestWindowMeetsARunningJob(t *testing.T) {
	playServices(t, func(s *mirrorScene) {
		before, in := s.aged(2*time.Minute), s.aged(time.Minute)
		s.put(s.skerry, s.write(0, before))
		segment := s.model.objects[objectOf(s.put(s.skerry, s.write(0, in)))]
		s.trouble.Store(&trouble{hangs: true})
		var working sync.WaitGroup
		working.Go(func() { s.work(7 * time.Minute) })
		defer working.Wait()
		s.must(await(s.life, time.Minute, func() (err error) {
			s.model.locked(func() {
				if segment.assigned.IsZero() {
					err = errors.New("the segments have no job")
				}
			})
			return err
		}))
		at := in[0].made.UnixMilli()
		_, err := s.deleteService(&adminv1.DeleteServiceRequest{From: at, To: at})
		s.must(err)
		s.trouble.Store(nil)
		working.Wait()
		s.wantCopies("in the end", 0, in[0])
		s.wantCopies("in the end", 1, before[0], before[1], in[1])
		if !slices.ContainsFunc(in[0].objects, func(o *object) bool { return slices.Contains(before[0].objects, o) }) {
			s.t.Error("no result has crossed the window")
		}
		for _, o := range in[0].objects {
			if s.model.bucket.has(o.name) {
				s.t.Errorf("%s still has the window's data: %v", o.name, s.deletionIn(s.skerry))
			}
		}
	})
}

// A block that overlaps the window has replaced its sources, which are still in the bucket. Whichever of them a scan
// takes, the window's data stays away, and all other services count once.
func TestWindowOutlivesTheCluster(t *testing.T) {
	for _, rewritten := range []bool{false, true} {
		playHistory(t, func(s *mirrorScene) {
			before, in, after := s.aged(3*time.Minute), s.aged(2*time.Minute), s.aged(time.Minute)
			s.put(s.skerry, s.write(0, before))
			source := s.put(s.skerry, s.write(0, in))
			s.put(s.skerry, s.write(3, after))
			b := s.saved(s.skerry)
			// The segments are due within 36 s, and their job then takes up to three polls.
			if s.work(70 * time.Second); s.lookUp(s.skerry, source) != nil {
				s.t.Fatal("the segments were not compacted")
			}
			at := in[0].made.UnixMilli()
			_, err := s.deleteService(&adminv1.DeleteServiceRequest{From: at, To: at})
			if s.must(err); rewritten {
				s.work(30 * time.Second)
			}
			s.wantCopies("after the deletion", 0, before[0], in[0])
			check := func(when string) {
				s.wantCopies(when, 0, in[0])
				s.wantCopies(when, 1, before[1], in[1], after[0], after[1])
				if copies := s.copies(before[0]); copies > 1 { // It may be back; see mayReturnFromSource.
					s.t.Errorf("%s: the profile before the window counts %d times", when, copies)
				}
			}
			s.rebuildAll()
			s.wantCopies("after a rebuild of the running cluster", 0, before[0])
			s.must(s.loseAndRestore(b))
			check("after a restore")
			s.startAnew()
			s.rebuildAll()
			check("after a rebuild from nothing")
			s.work(10 * time.Minute)
			check("after compaction")
		})
	}
}
