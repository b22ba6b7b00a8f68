package simcluster

import (
	"context"
	"flag"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/cmd/internal/migrate/mirror"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func playServices(t *testing.T, script func(*mirrorScene)) {
	slowtest.Skip(t)
	play(t, clusterv1.MaxFormat, func(base scene, c *cluster) {
		script(&mirrorScene{scene: base, skerry: c, owner: base.model.tenants[steadyTenants]})
	})
}

// ofServices adds a block with one profile of each service.
func (s *mirrorScene) ofServices(level uint32, services ...string) *metastorev1.BlockMeta {
	data := s.profiles(slices.Repeat([]*tenant{s.owner}, len(services))...)
	for i, service := range services {
		data[i].service = service
	}
	block := s.write(level, data)
	s.put(s.skerry, block)
	return block
}

func (s *mirrorScene) drop(service string) {
	time.Sleep(time.Second)
	_, err := ask(s.life, s.skerry.admin.DeleteService, &adminv1.DeleteServiceRequest{Tenant: s.owner.name, Service: service, Force: true})
	s.must(err)
	time.Sleep(time.Second)
}

// filterUntil runs a worker of the newer kind until the deletions have reached a state, which it checks every 5 s.
func (s *mirrorScene) filterUntil(slots int, reached func([]*nodev1.ServiceDeletion) bool) time.Duration {
	s.t.Helper()
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithTimeout(s.life, 3*time.Hour)
	defer cancel()
	running.Go(func() {
		(&worker{simulation: s.simulation, slots: slots, jobs: map[string]*job{}}).run(ctx)
	})
	for start := time.Now(); sleep(ctx, pollInterval); {
		response, err := ask(s.life, s.skerry.admin.ListServiceDeletions, &adminv1.ListServiceDeletionsRequest{Tenant: s.owner.name})
		if s.must(err); reached(response.GetDeletions()) {
			return time.Since(start)
		}
	}
	s.t.Fatal("the deletions do not reach the state")
	return 0
}

// This tests the invariants later-data-is-kept and done-stays-done with a worker that applies filters.
func TestFilteredRewrites(t *testing.T) {
	playServices(t, func(s *mirrorScene) {
		for _, level := range []uint32{0, 1, 3} {
			s.ofServices(level, "a.|x", "ab", "x", "z")
		}
		s.drop("a.|x")
		s.filterUntil(0, func(all []*nodev1.ServiceDeletion) bool { return all[0].State() == "done" })
		s.ofServices(3, "a.|x", "z")
		s.ofServices(3, "z")
		s.drop("z")
		s.filterUntil(0, func(all []*nodev1.ServiceDeletion) bool {
			if all[0].State() != "done" {
				s.t.Fatalf("a later deletion has opened the first one again: %v", all[0])
			}
			return all[1].State() == "done"
		})
		s.wantServices(s.skerry, "a.|x", "ab", "ab", "ab", "x", "x", "x")
		for name, o := range s.model.objects {
			if s.model.bucket.has(name) && len(o.data[s.owner.name+"/z"]) > 0 {
				s.t.Errorf("%s still has the service", name)
			}
		}
	})
}

// meanWait returns how long those of the segments that a worker has got have waited for it.
func (s *mirrorScene) meanWait(segments []string) time.Duration {
	var sum, n time.Duration
	for _, name := range segments {
		if at, _ := blockobject.Parse(name); !s.model.objects[name].assigned.IsZero() {
			sum += s.model.objects[name].assigned.Sub(at.ID.Timestamp())
			n++
		}
	}
	return sum / n
}

var rewritten = flag.Int("sim.rewrites", 200, "blocks that TestRewritesUseIdleSlots rewrites")

// The times are those of the simulated clock. With -v, the test prints them.
func TestRewritesUseIdleSlots(t *testing.T) {
	took := map[int]time.Duration{}
	for _, slots := range []int{8, 32} {
		playServices(t, func(s *mirrorScene) {
			for range *rewritten {
				s.ofServices(4, "deleted", "kept")
			}
			var segments []string
			addSegment := func() {
				segments = append(segments, objectOf(s.put(s.skerry, s.write(0, s.profiles(s.model.tenants[0])))))
			}
			s.filterUntil(slots, func([]*nodev1.ServiceDeletion) bool { addSegment(); return len(segments) > *rewritten/10 })
			before := s.meanWait(segments)
			s.drop("deleted")
			segments = nil
			var half, estimated time.Time
			took[slots] = s.filterUntil(slots, func(all []*nodev1.ServiceDeletion) bool {
				addSegment()
				if int(all[0].Blocks) > *rewritten/2 {
					half = time.Now()
					estimated = half.Add(time.Duration(all[0].Remaining))
				}
				return int(all[0].Blocks) <= 2000 / *rewritten - 1 // In a short run, one slow last job must not decide.
			})
			t.Logf("%d slots: %s; the estimate at half time was off by %s", slots, took[slots], time.Until(estimated))
			t.Logf("segments wait %s for a worker without the deletion, and %s during it", before, s.meanWait(segments))
			if s.meanWait(segments) > before+2*pollInterval {
				t.Error("rewrites keep segments waiting")
			}
			if slots == 8 && (estimated.Before(half.Add(time.Since(half)/3)) || time.Until(estimated) > 2*time.Since(half)) {
				t.Error("the estimate is wrong")
			}
		})
	}
	if took[8] < 2*took[32] {
		t.Errorf("more slots gain too little: %v", took)
	}
}

func TestDeleteDatasets(t *testing.T) {
	playServices(t, func(s *mirrorScene) {
		type request = metastorev1.DeleteDatasetsRequest
		operator := metastorev1.CompactionOperatorClient{Conn: s.skerry.conn}
		shared := s.ofServices(3, "a1", "a2", "ba1")
		s.ofServices(3, "a1")
		time.Sleep(time.Second)
		all := &request{Tenant: s.owner.name, MaxTime: math.MaxInt64, Filter: &metastorev1.DeleteFilter{ServiceNameRegex: `a\d`}}
		future := []byte{15 << 3, 1}
		for i, change := range []func(*request){
			func(r *request) { r.MinTime, r.MaxTime = 2e9, 1e9 },
			func(r *request) { r.Tenant = "" },
			func(r *request) { r.Filter = nil },
			func(r *request) { r.Filter.ServiceNameRegex = "a)|(1" },
			func(r *request) { r.ProtoReflect().SetUnknown(future) },
			func(r *request) { r.Filter.ProtoReflect().SetUnknown(future) },
		} {
			narrow := proto.CloneOf(all)
			change(narrow)
			if _, err := ask(s.life, operator.DeleteDatasets, narrow); status.Code(err) != codes.InvalidArgument {
				s.t.Errorf("request %d: %v", i, err)
			}
		}
		tenant := &metastorev1.DeleteTenantRequest{TenantId: s.owner.name}
		tenant.ProtoReflect().SetUnknown(future)
		_, err := ask(s.life, s.skerry.tenants.DeleteTenant, tenant)
		s.wantError(err, "does not know field 15")
		for _, all.DryRun = range []bool{true, false} {
			s.wantServices(s.skerry, "a1", "a1", "a2", "ba1")
			r, err := ask(s.life, operator.DeleteDatasets, all)
			if s.must(err); r.MatchedDatasetsCount != 3 || r.PlannedBlockRewritesCount != 1 || r.PlannedFullBlockDeletionsCount != 1 {
				s.t.Errorf("the response is %v", r)
			}
		}
		s.wantServices(s.skerry, "ba1")
		time.Sleep(time.Minute)
		for tenant, want := range map[string]int{"": 1, s.owner.name: 1, "other": 0} {
			list, err := ask(s.life, operator.ListCompactionJobs, &metastorev1.ListCompactionJobsRequest{Tenant: tenant})
			if s.must(err); len(list.Jobs) != want {
				s.t.Fatalf("jobs of %q: %v", tenant, list)
			}
			for _, info := range list.Jobs {
				if info.Job.SourceBlocks[0] != shared.Id || info.Job.DeleteFilter.GetServiceNameRegex() != "^(?:a1|a2)$" {
					s.t.Errorf("the job is %v", info)
				}
			}
		}
	})
}

// rewrite writes what a worker with a filter makes of a block.
func (s *mirrorScene) rewrite(block *metastorev1.BlockMeta, without string) *metastorev1.BlockMeta {
	kept := content{}
	for _, d := range s.model.dataOf(block) {
		if d.service != without {
			kept.add(d)
		}
	}
	result, err := s.upload(s.life, resultID([]string{block.Id}, 0), s.owner.name, block.Shard, block.CompactionLevel, kept, "a rewrite")
	s.must(err)
	return result
}

func TestMirrorFollowsFilteredRewrites(t *testing.T) {
	playMirror(t, toSkerry, func(s *mirrorScene) {
		block := s.put(s.stock, s.mixed(3))
		s.sw.intercept = append(s.sw.intercept, func(ctx context.Context, method string, request, response any, c *grpc.ClientConn,
			invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
			err := invoke(ctx, method, request, response, c, options...)
			if r, ok := response.(*metastorev1.ListCompactionJobsResponse); ok {
				r.Jobs = append(r.Jobs, &metastorev1.CompactionJobInfo{Job: &metastorev1.CompactionJob{DeleteFilter: &metastorev1.DeleteFilter{}}})
			}
			return err
		})
		s.must(s.until((*mirror.Mirror).Follow, s.prints("unfinished deletions"), s.prints("full pass in")))
		s.lose(block)
		result := s.put(s.stock, s.rewrite(block, "service-0"))
		s.must(s.finish())
		s.wantListed(true, result)
		s.wantListed(false, block)
	})
}
