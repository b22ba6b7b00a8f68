package simcluster

import (
	"context"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/migrate/mirror"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/server/statuspage"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/internal/harness/testworker/release"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// mixed writes a block with a profile of service-0, which the tests delete, and one of service-1.
func (s *mirrorScene) mixed(level uint32) *metastorev1.BlockMeta {
	data := s.profiles(s.owner, s.owner)
	data[1].service = "service-1"
	return s.write(level, data)
}

func (s *mirrorScene) deleteService(request *adminv1.DeleteServiceRequest) (*nodev1.ServiceDeletion, error) {
	time.Sleep(time.Second)
	request.Tenant, request.Service = s.owner.name, "service-0"
	return ask(s.life, s.skerry.admin.DeleteService, request)
}

func (s *mirrorScene) deletionIn(c *cluster) *nodev1.ServiceDeletion {
	response, err := ask(s.life, c.admin.ListServiceDeletions, &adminv1.ListServiceDeletionsRequest{Tenant: s.owner.name})
	if s.must(err); len(response.GetDeletions()) != 1 {
		s.t.Fatalf("deletions: %v", response)
	}
	return response.GetDeletions()[0]
}

// work runs one worker of the newest release for a while.
func (s *mirrorScene) work(d time.Duration) { s.workAs(release.V25, d) }

func (s *mirrorScene) workAs(version release.Version, d time.Duration) {
	ctx, cancel := context.WithTimeout(s.life, d)
	defer cancel()
	(&worker{simulation: s.simulation, version: version, jobs: map[string]*job{}}).run(ctx)
}

// wantServices checks the services of the owner's profiles that queries find.
func (s *mirrorScene) wantServices(c *cluster, want ...string) {
	s.t.Helper()
	response, err := ask(s.life, c.query.QueryMetadata, s.everything(s.owner))
	s.must(err)
	var got []string
	for _, block := range response.GetBlocks() {
		for _, d := range s.model.dataOf(block) {
			got = append(got, d.service)
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		s.t.Errorf("queries find %v, want %v", got, want)
	}
}

// This tests the invariants rewrites-end and later-data-is-kept, first with a worker that copies everything.
func TestServiceLeavesTheBucket(t *testing.T) {
	playMirror(t, toPyroscope, func(s *mirrorScene) {
		for _, level := range []uint32{0, 1, 3} {
			s.put(s.skerry, s.mixed(level))
		}
		if d, err := s.deleteService(&adminv1.DeleteServiceRequest{DryRun: true}); d.GetBlocks() != 4 || d.GetUntil() != 0 {
			s.t.Errorf("the dry run returns %v, %v", d, err)
		}
		d, err := s.deleteService(&adminv1.DeleteServiceRequest{})
		s.must(err)
		s.put(s.skerry, s.write(0, s.profiles(s.owner)))
		s.put(s.skerry, s.write(1, s.profiles(s.owner)))
		want := []string{"service-0", "service-0", "service-1", "service-1", "service-1"}
		s.wantServices(s.skerry, want...)

		s.workAs(release.V24Footers, 8*time.Minute)
		s.wantServices(s.skerry, want...)
		jobs := s.compacted.Load()
		if s.workAs(release.V24Footers, 5*time.Minute); !s.deletionIn(s.skerry).GetStopped() || s.compacted.Load() != jobs || s.lookUp(s.skerry, s.first) != nil {
			s.t.Errorf("want no more jobs, and no block with only deleted data: %d jobs, %v", s.compacted.Load()-jobs, s.deletionIn(s.skerry))
		}
		s.wantError(s.until((*mirror.Mirror).Follow, s.ends), "still hold deleted data of tenant")
		copied := s.restored(s.saved(s.skerry), recovery.TakeOver{})
		s.wantServices(copied, want...)
		s.must(copied.uninstall())

		_, err = s.deleteService(&adminv1.DeleteServiceRequest{Retry: true})
		s.must(err)
		s.workAs(release.V22, 8*time.Minute)
		if now := s.deletionIn(s.skerry); now.State() != "done" || now.GetUntil() != d.GetUntil() {
			s.t.Errorf("after the retry: %v", now)
		}
		for name, o := range s.model.objects {
			old := func(datum *datum) bool { return datum.made.UnixMilli() <= int64(d.GetUntil()) }
			if s.model.bucket.has(name) && slices.ContainsFunc(o.data[s.owner.name+"/service-0"], old) {
				s.t.Errorf("%s still has the service", name)
			}
		}
		s.must(s.until((*mirror.Mirror).Follow, s.prints("the target is in sync")))
		_, err = s.deleteService(&adminv1.DeleteServiceRequest{})
		s.wantError(err, "while a mirror owns the bucket")
		_, err = s.deleteService(&adminv1.DeleteServiceRequest{DryRun: true})
		s.wantError(err, "while a mirror owns the bucket")
		s.wantServices(s.stock, want...)
	})
}

func TestPageFollowsDeletions(t *testing.T) {
	playMirror(t, toPyroscope, func(s *mirrorScene) {
		pages := statuspage.New(statuspage.Options{Conn: s.skerry.conn, Public: true, Log: s.log})
		read := func() string {
			page := httptest.NewRecorder()
			pages.ServeHTTP(page, httptest.NewRequest("GET", "/tenant?name="+s.owner.name, nil))
			return page.Body.String()
		}
		const done = "done (bucket checked at "
		// follow starts a worker a minute after a deletion. The page must show the states in order, and claim no time without workers.
		follow := func(marked bool, states ...string) {
			time.Sleep(time.Minute)
			if page := read(); !strings.Contains(page, ">hidden, waiting for workers<") || strings.Contains(page, ">deleted</span>") != marked {
				s.t.Fatalf("without workers the page shows:\n%s", page)
			}
			ctx, cancel := context.WithCancel(s.life)
			var working sync.WaitGroup
			defer working.Wait()
			defer cancel()
			working.Go(func() { (&worker{simulation: s.simulation, jobs: map[string]*job{}}).run(ctx) })
			for _, state := range states {
				s.must(await(s.life, 10*time.Minute, func() error {
					// The service's deletion is still listed when the tenant's follows.
					page, rows := read(), 1
					if !marked && state == done {
						rows = 2
					}
					if strings.Count(page, ">"+state) < rows || strings.Contains(page, ">deleted</span>") {
						return fmt.Errorf("want %q in:\n%s", state, page)
					}
					return nil
				}))
			}
		}
		s.put(s.skerry, s.mixed(0))
		s.put(s.skerry, s.mixed(3))
		_, err := s.deleteService(&adminv1.DeleteServiceRequest{})
		s.must(err)
		follow(true, "rewritten, deleting objects<", done)

		s.put(s.skerry, s.write(0, s.profiles(s.owner, s.model.tenants[0])))
		time.Sleep(time.Second)
		_, err = ask(s.life, s.skerry.tenants.DeleteTenant, &metastorev1.DeleteTenantRequest{TenantId: s.owner.name})
		s.must(err)
		follow(false, "removed, deleting objects<", done)
		for name, o := range s.model.objects {
			if s.model.bucket.has(name) && slices.ContainsFunc(o.data.all(), func(d *datum) bool { return d.tenant == s.owner }) {
				s.t.Errorf("%s still has the tenant", name)
			}
		}
	})
}

func TestRefusedServiceDeletionsChangeNothing(t *testing.T) {
	slowtest.Skip(t)
	play(t, clusterv1.NinthFormat, func(base scene, c *cluster) {
		s := &mirrorScene{scene: base, skerry: c, owner: base.model.tenants[steadyTenants]}
		s.put(c, s.mixed(3))
		_, err := s.deleteService(&adminv1.DeleteServiceRequest{})
		s.wantError(err, "requires data format 10")
		_, err = c.operate(s.life, activation())
		s.must(err)
		time.Sleep(recoveryTime)
		for text, request := range map[string]*adminv1.DeleteServiceRequest{
			"service's name has 0 bytes": {Tenant: s.owner.name},
			"tenant's name has 0 bytes":  {Service: "service-0"},
			"has no data of a service":   {Tenant: s.owner.name, Service: "service-."},
			"nothing to retry":           {Tenant: s.owner.name, Service: "service-0", Retry: true},
		} {
			_, err := ask(s.life, c.admin.DeleteService, request)
			s.wantError(err, text)
		}
		s.wantServices(c, "service-0", "service-1")
	})
}

// A forced deletion hides data that arrives later. The way back waits for the replaced objects too, and a pause shows in the state.
func TestForcedServiceDeletion(t *testing.T) {
	playMirror(t, toPyroscope, func(s *mirrorScene) {
		late, request := s.mixed(3), &adminv1.DeleteServiceRequest{Tenant: s.owner.name, Service: "service-1"}
		time.Sleep(time.Second)
		_, err := ask(s.life, s.skerry.admin.DeleteService, request)
		s.wantError(err, "add -force")
		request.Force = true
		_, err = ask(s.life, s.skerry.admin.DeleteService, request)
		s.must(err)
		s.put(s.skerry, late)
		s.wantServices(s.skerry, "service-0", "service-0")

		list := &raftlogv1.RemoveBlocks{Tenant: late.TenantName(), Shard: late.Shard, Blocks: []string{late.Id}}
		_, err = ask(s.life, s.skerry.admin.RemoveBlocks, &adminv1.RemoveBlocksRequest{Blocks: list})
		s.must(err)
		s.wantError(s.until((*mirror.Mirror).Follow, s.ends), "(rewritten, deleting objects)")

		_, err = ask(s.life, s.skerry.admin.ControlCompaction, &adminv1.ControlCompactionRequest{Action: nodev1.ControlCompactionRequest_ACTION_PAUSE})
		if s.must(err); s.deletionIn(s.skerry).State() != "hidden, but compaction is paused" {
			s.t.Errorf("during a pause: %v", s.deletionIn(s.skerry))
		}
	})
}

// The target of the move is created after the deletion, so it can learn of it only through the move.
func TestMoveKeepsDeletedServices(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		blocks := []*metastorev1.BlockMeta{s.put(s.skerry, s.mixed(0)), s.put(s.skerry, s.mixed(3))}
		_, err := s.deleteService(&adminv1.DeleteServiceRequest{})
		s.must(err)
		create := &nodev1.OperateRequest_CreateGroups{CreateGroups: &nodev1.CreateGroupsAction{Count: 1}}
		created, err := s.skerry.operate(s.life, &nodev1.OperateRequest{Action: create})
		s.must(err)
		time.Sleep(recoveryTime)
		for _, block := range blocks {
			s.must(s.change(s.life, func(m *clusterv1.Map, request *nodev1.OperateRequest) {
				from := m.Lookup(clusterv1.BlockPoint(block.TenantName(), block.Shard))
				request.Action = &nodev1.OperateRequest_Move{Move: &nodev1.MoveAction{RangeId: from.GetRangeId(), GroupId: created.GroupIds[0]}}
			}, operationLeft))
			s.wantServices(s.skerry, "service-1", "service-1")
		}
	})
}
