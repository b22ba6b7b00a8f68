package router

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// withDatasets has a segment and two blocks with the service shop of the tenant acme. Only the first block has nothing else.
func withDatasets(t *testing.T, test func(*testing.T, *fakeCluster, *compactionService)) {
	synctest.Test(t, func(t *testing.T) {
		c := deletingCluster(t, nil, nil)
		add := func(block *metastorev1.BlockMeta, datasets ...string) {
			for _, name := range datasets {
				tenant, service, _ := strings.Cut(name, "/")
				at := int32(len(block.StringTable))
				block.StringTable = append(block.StringTable, tenant, service)
				block.Datasets = append(block.Datasets, &metastorev1.Dataset{Tenant: at, Name: at + 1, MinTime: 1, MaxTime: 2, Size: 10})
			}
			c.add(block)
		}
		// A dataset without a name is a tenant-wide index.
		add(newBlock("", 1, 1), "acme/shop", "other/cart")
		add(newBlock("acme", 1, 2), "acme/shop", "acme/")
		add(newBlock("acme", 2, 3), "acme/shop", "acme/cart", "acme/")
		c.blocks[blockKey(newBlock("acme", 2, 3))].Datasets[0].MinTime = 0
		test(t, c, &compactionService{router: c.start(t, Options{AllowTenantDeletion: true})})
	})
}

// shopDeletion has a filter that also matches the empty name.
func shopDeletion() *metastorev1.DeleteDatasetsRequest {
	return &metastorev1.DeleteDatasetsRequest{
		Tenant: "acme", MaxTime: math.MaxInt64, Filter: &metastorev1.DeleteFilter{ServiceNameRegex: "(shop)?"},
	}
}

func TestDeleteDatasetsDescribesWhatItDeletes(t *testing.T) {
	withDatasets(t, func(t *testing.T, c *fakeCluster, s *compactionService) {
		for _, dryRun := range []bool{true, false} {
			request := shopDeletion()
			request.DryRun = dryRun
			r, err := s.DeleteDatasets(t.Context(), request)
			if err != nil {
				t.Fatal(err)
			}
			got := fmt.Sprintf("%d blocks, %d datasets, %d bytes, %d whole, %d rewrites, from %s to %s",
				r.MatchedBlocksCount, r.MatchedDatasetsCount, r.MatchedBytes, r.PlannedFullBlockDeletionsCount, r.PlannedBlockRewritesCount,
				time.Duration(r.EffectiveMatchedMinTime), time.Duration(r.EffectiveMatchedMaxTime))
			for _, b := range r.Blocks {
				got += fmt.Sprintf("; %q goes, %d stay", b.MatchedServices, b.RemainingDatasetsCount)
			}
			const want = `3 blocks, 3 datasets, 30 bytes, 1 whole, 2 rewrites, from 0s to 2ms; ` +
				`["shop"] goes, 1 stay; ["shop"] goes, 0 stay; ["shop"] goes, 1 stay`
			if got != want {
				t.Errorf("got %s, want %s", got, want)
			}
			var deletions []string
			if !dryRun {
				deletions = []string{"streams: acme/shop until 9000, recorded false", "tenant: acme/shop until 9000, recorded false"}
			}
			if sent := c.deleted(); !slices.Equal(sent, deletions) {
				t.Errorf("the groups got %q, want %q", sent, deletions)
			}
		}
	})
}

func TestDeleteDatasetsRefusesBadRequests(t *testing.T) {
	type request = metastorev1.DeleteDatasetsRequest
	withDatasets(t, func(t *testing.T, c *fakeCluster, s *compactionService) {
		for _, test := range []struct {
			change func(*request)
			want   string
		}{
			{func(r *request) { r.Tenant = "" }, "are required"},
			{func(r *request) { r.Filter = nil }, "are required"},
			{func(r *request) { r.Filter.ServiceNameRegex = "(" }, "service_name_regex"},
			{func(r *request) { r.MinTime, r.MaxTime = 2e9, 1e9 }, "not before min_time"},
			{func(r *request) { r.MaxTime = 0 }, "Unix nanoseconds"}, // A window of zeros would be all time.
		} {
			r := shopDeletion()
			test.change(r)
			_, err := s.DeleteDatasets(t.Context(), r)
			if got := wantCode(t, err, codes.InvalidArgument).Message(); !strings.Contains(got, test.want) || len(c.deleted()) > 0 {
				t.Errorf("%v: got %q and the deletions %q, want %q", r, got, c.deleted(), test.want)
			}
		}
	})
}

// Only a request for all of a service's data may do without a window, which needs data format 15.
func TestDeleteDatasetsNeedsAWindowToDeleteLess(t *testing.T) {
	type request = metastorev1.DeleteDatasetsRequest
	for name, test := range map[string]struct {
		change func(*fakeCluster, *request)
		whole  bool
	}{
		"all time":  {func(*fakeCluster, *request) {}, true},
		"far ahead": {func(_ *fakeCluster, r *request) { r.MaxTime = time.Now().Add(futureMargin).UnixNano() }, true},
		"a start":   {func(_ *fakeCluster, r *request) { r.MinTime = 1 }, false},
		"an end":    {func(_ *fakeCluster, r *request) { r.MaxTime = time.Now().UnixNano() }, false},
		"a level":   {func(_ *fakeCluster, r *request) { r.MinCompactionLevel = 1 }, false},
		"a block after the end": {func(c *fakeCluster, r *request) {
			r.MaxTime = time.Now().Add(2 * futureMargin).UnixNano()
			block := c.blocks[blockKey(newBlock("acme", 2, 3))]
			block.MinTime, block.MaxTime = r.MaxTime/1e6+1, r.MaxTime/1e6+1
		}, false},
	} {
		withDatasets(t, func(t *testing.T, c *fakeCluster, _ *compactionService) {
			c.activate(t, clusterv1.FeatureDeletionWindows.Format()-1)
			s, r := &compactionService{router: c.start(t, Options{AllowTenantDeletion: true})}, shopDeletion()
			test.change(c, r)
			_, err := s.DeleteDatasets(t.Context(), r)
			refused := status.Code(err) == codes.InvalidArgument && strings.Contains(err.Error(), "skerry upgrade finalize")
			if refused == test.whole || (len(c.deleted()) > 0) != test.whole {
				t.Errorf("%s: got %v and the deletions %q", name, err, c.deleted())
			}
		})
	}
}

func TestDryRunOfDeleteDatasetsWorksOnEveryRouter(t *testing.T) {
	withDatasets(t, func(t *testing.T, c *fakeCluster, _ *compactionService) {
		s, request := &compactionService{router: c.start(t, Options{})}, shopDeletion()
		_, err := s.DeleteDatasets(t.Context(), request)
		wantCode(t, err, codes.InvalidArgument)
		request.DryRun = true
		r, err := s.DeleteDatasets(t.Context(), request)
		if r.GetMatchedBlocksCount() != 3 || len(r.GetScheduledJobNames())+len(c.deleted()) > 0 {
			t.Errorf("got %v, %v and the deletions %q", r, err, c.deleted())
		}
	})
}

// A window must never end up as the deletion of a whole service or tenant.
func TestMalformedWindowsAreRefused(t *testing.T) {
	withDatasets(t, func(t *testing.T, c *fakeCluster, s *compactionService) {
		for _, request := range []*adminv1.DeleteServiceRequest{
			{From: 1, To: 2},
			{From: 1, To: 2, DryRun: true, PreviewTenant: true},
			{Service: "shop", From: 9, To: 2},
			{Service: "shop", From: -1},
		} {
			request.Tenant, request.Force = "acme", true
			_, err := s.router.admin.DeleteService(t.Context(), request)
			wantCode(t, err, codes.InvalidArgument)
		}
		until := &nodev1.OperateRequest_DeleteUntil{DeleteUntil: &raftlogv1.DeletedService{Tenant: "acme", Until: 5, From: 1, To: 2}}
		_, err := s.router.admin.Operate(t.Context(), &adminv1.OperateRequest{Operation: &nodev1.OperateRequest{Action: until}})
		if wantCode(t, err, codes.InvalidArgument); len(c.deleted()) > 0 {
			t.Errorf("the groups got %q", c.deleted())
		}
	})
}

// A failed call may have hidden all data of a service, so that no query finds it.
func TestDeleteDatasetsRepeatsOnlyIncompleteMatches(t *testing.T) {
	known := &nodev1.ServiceDeletion{Until: 5}
	for _, test := range []struct {
		inTenant *nodev1.ServiceDeletion
		filter   string
		calls    int
	}{{nil, "shop", 2}, {nil, "mail", 0}, {known, "shop", 0}} {
		synctest.Test(t, func(t *testing.T) {
			c, request := deletingCluster(t, known, test.inTenant), shopDeletion()
			request.Filter.ServiceNameRegex = test.filter
			s := &compactionService{router: c.start(t, Options{AllowTenantDeletion: true})}
			if _, err := s.DeleteDatasets(t.Context(), request); err != nil || len(c.deleted()) != test.calls {
				t.Errorf("%v: got %v and the deletions %q", test, err, c.deleted())
			}
		})
	}
}

func TestDeleteDatasetsIsRefusedForGood(t *testing.T) {
	withDatasets(t, func(t *testing.T, c *fakeCluster, s *compactionService) {
		block, request := newBlock("acme", 3, 4), shopDeletion()
		for i := range int32(deletedServicesMax + 1) {
			block.Datasets = append(block.Datasets, &metastorev1.Dataset{Tenant: block.Tenant, Name: int32(len(block.StringTable))})
			block.StringTable = append(block.StringTable, fmt.Sprint("many-", i))
		}
		c.add(block)
		request.Filter.ServiceNameRegex = "many-.*"
		_, err := s.DeleteDatasets(t.Context(), request)
		if got := wantCode(t, err, codes.InvalidArgument).Message(); !strings.Contains(got, "matches 301 services") {
			t.Errorf("got %q", got)
		}
		// Pyroscope's client would retry the code that the admin API has for an old data format.
		c.activate(t, clusterv1.FeatureServiceDeletion.Format()-1)
		s = &compactionService{router: c.start(t, Options{AllowTenantDeletion: true})}
		_, err = s.DeleteDatasets(t.Context(), shopDeletion())
		wantCode(t, err, codes.InvalidArgument)
		if len(c.deleted()) > 0 {
			t.Errorf("groups without the format got deletions: %q", c.deleted())
		}
	})
}
