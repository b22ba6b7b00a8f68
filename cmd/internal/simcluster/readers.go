package simcluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/internal/partial"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

const (
	queryTimeout = 10 * time.Second
	labelQuery   = "QueryMetadataLabels"
	// From recoveryTime after a fault has ended until the next fault, failuresMax failed calls are a violation.
	recoveryTime, failuresMax = 15 * time.Second, 3
	// One segment in burstEvery is added during a burst of queries from burstReaders readers.
	burstEvery, burstReaders = 12, 6
)

// call makes a client's call, and checks that such calls do not keep failing without a fault.
func (s *simulation) call(ctx context.Context, by client, kind string, timeout time.Duration, send func(context.Context, *cluster) error) error {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	call := time.Now()
	err := send(limited, s.metastoreOf(by))
	s.model.locked(func() {
		switch {
		case s.mayFail(call):
			s.failures = nil
		case err != nil && ctx.Err() == nil:
			s.failures = append(s.failures, s.model.log("%s fail: %v", kind, err).text)
		}
		if len(s.failures) == failuresMax {
			s.model.violate(RuleServes, strings.Join(s.failures, "; "), nil)
		}
	})
	return err
}

// read simulates a query-frontend that keeps querying one tenant. It ignores errors, because simulation.call checks them.
func (s *simulation) read(ctx context.Context, t *tenant) {
	summaries := []func(context.Context, *cluster, *tenant) error{s.queryLabels, s.queryTenant, s.queryTenants}
	for sleep(ctx, rand.N(2*s.scale.query)) {
		if _, err := s.queryAsFrontend(ctx, t); err != nil {
			continue
		}
		_ = s.call(ctx, readers, "hinted queries", queryTimeout, func(ctx context.Context, c *cluster) error {
			return s.queryService(ctx, c, t)
		})
		if i := rand.N(3 * len(summaries)); i < len(summaries) {
			_ = s.call(ctx, readers, fmt.Sprint("summaries of kind ", i), queryTimeout, func(ctx context.Context, c *cluster) error { return summaries[i](ctx, c, t) })
		}
	}
}

// burst sends concurrent queries while a segment of a tenant is added, so that routers share their calls. Half of the
// readers query that tenant. Some bursts go to the router in a node, whose replicas may be cut off and lag. So errors
// are expected.
func (s *simulation) burst(ctx context.Context, written *tenant) {
	c := s.metastoreOf(readers)
	client := c.query
	if nodes := c.members(); len(nodes) > 0 && rand.N(2) == 0 {
		conn, err := s.dial(nodes[rand.N(len(nodes))].address)
		if err != nil {
			return
		}
		defer conn.Close()
		client = metastorev1.NewMetadataQueryServiceClient(conn)
	}
	began := time.Now()
	var reading sync.WaitGroup
	defer reading.Wait()
	for i := range burstReaders {
		t := written
		if i%2 == 1 {
			t = s.model.tenants[rand.N(tenantCount)]
		}
		request := s.everything(t)
		if i%3 == 2 {
			request.Query = fmt.Sprintf("{%s=%q}", indexLabel, indexValue)
		}
		reading.Go(func() {
			for sleep(ctx, rand.N(2*bucketLatency)) && time.Since(began) < 3*bucketLatency {
				call := time.Now()
				var trailer metadata.MD
				limited, cancel := context.WithTimeout(ctx, queryTimeout)
				if response, err := client.QueryMetadata(limited, request, grpc.Trailer(&trailer)); err == nil {
					s.model.judgeBlocks(t, call, response.GetBlocks(), trailer)
				}
				cancel()
			}
		})
	}
}

// everything returns a query for all of a tenant's data.
func (s *simulation) everything(t *tenant) *metastorev1.QueryMetadataRequest {
	return &metastorev1.QueryMetadataRequest{
		TenantId: []string{t.name}, Query: "{}", StartTime: s.model.start.Add(-pastLength).UnixMilli(), EndTime: time.Now().Add(time.Hour).UnixMilli(),
	}
}

// queryBlocks returns all blocks of a tenant, or fails.
func (s *simulation) queryBlocks(ctx context.Context, t *tenant) ([]*metastorev1.BlockMeta, error) {
	return s.queryAsFrontend(partial.Refuse(ctx), t)
}

// queryAsFrontend is like queryBlocks, but accepts a partial response.
func (s *simulation) queryAsFrontend(ctx context.Context, t *tenant) (blocks []*metastorev1.BlockMeta, err error) {
	err = s.call(ctx, readers, "queries of "+t.name, queryTimeout, func(ctx context.Context, c *cluster) error {
		call := time.Now()
		var trailer metadata.MD
		response, err := c.query.QueryMetadata(ctx, s.everything(t), grpc.Trailer(&trailer))
		if blocks = response.GetBlocks(); err == nil {
			s.model.judgeBlocks(t, call, blocks, trailer)
			s.queries.Add(1)
		}
		return err
	})
	return blocks, err
}

func (s *simulation) queryLabels(ctx context.Context, c *cluster, t *tenant) error {
	call, all := time.Now(), s.everything(t)
	var trailer metadata.MD
	response, err := c.query.QueryMetadataLabels(ctx, &metastorev1.QueryMetadataLabelsRequest{
		TenantId: all.TenantId, Query: all.Query, StartTime: all.StartTime, EndTime: all.EndTime, Labels: []string{batchLabel},
	}, grpc.Trailer(&trailer))
	if err != nil {
		return err
	}
	shown := map[string]bool{}
	for _, set := range response.GetLabels() {
		for _, label := range set.GetLabels() {
			shown[label.GetValue()] = label.GetValue() != "" // A tenant-wide index lacks the label.
		}
	}
	s.model.judgeSummary(labelQuery, t, call, trailer, shown, (*datum).batch)
	return nil
}

func (s *simulation) queryTenant(ctx context.Context, c *cluster, t *tenant) error {
	call := time.Now()
	var trailer metadata.MD
	response, err := c.tenants.GetTenant(ctx, &metastorev1.GetTenantRequest{TenantId: t.name}, grpc.Trailer(&trailer))
	if err != nil {
		return err
	}
	stats := response.GetStats()
	s.model.judgeSummary("GetTenant", t, call, trailer, map[string]bool{"data": stats.GetDataIngested()}, func(d *datum) string {
		if at := d.push().made.UnixMilli(); at < stats.GetOldestProfileTime() || at > stats.GetNewestProfileTime() {
			return "data outside of the time range"
		}
		return "data"
	})
	return nil
}

func (s *simulation) queryTenants(ctx context.Context, c *cluster, t *tenant) error {
	call := time.Now()
	response, err := c.tenants.GetTenants(ctx, &metastorev1.GetTenantsRequest{})
	if err == nil {
		shown := map[string]bool{"data": slices.Contains(response.GetTenantIds(), t.name)}
		s.model.judgeSummary("GetTenants", t, call, nil, shown, func(*datum) string { return "data" })
	}
	return err
}
