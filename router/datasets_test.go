package router

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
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

func TestDeleteDatasetsRefusesToDeleteMoreThanAsked(t *testing.T) {
	type request = metastorev1.DeleteDatasetsRequest
	withDatasets(t, func(t *testing.T, c *fakeCluster, s *compactionService) {
		for _, test := range []struct {
			change func(*request)
			want   string
		}{
			{func(r *request) { r.Tenant = "" }, "are required"},
			{func(r *request) { r.Filter = nil }, "are required"},
			{func(r *request) { r.Filter.ServiceNameRegex = "(" }, "service_name_regex"},
			{func(r *request) { r.MinTime = 1 }, "cannot delete less"},
			{func(r *request) { r.MaxTime = time.Now().UnixNano() }, "cannot delete less"},
			{func(r *request) { r.MinCompactionLevel = 1 }, "cannot delete less"},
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

func TestDeleteDatasetsSparesBlocksAfterItsWindow(t *testing.T) {
	withDatasets(t, func(t *testing.T, c *fakeCluster, s *compactionService) {
		c.blocks[blockKey(newBlock("acme", 2, 3))].MinTime = time.Now().Add(3 * futureMargin).UnixMilli()
		request := shopDeletion()
		request.MaxTime = time.Now().Add(2 * futureMargin).UnixNano()
		if _, err := s.DeleteDatasets(t.Context(), request); !errors.Is(err, errWindow) || len(c.deleted()) > 0 {
			t.Errorf("got %v and the deletions %q", err, c.deleted())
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
		if got := wantCode(t, err, codes.InvalidArgument).Message(); !strings.Contains(got, "matches 101 services") {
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
