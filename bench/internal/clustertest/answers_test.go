package clustertest

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/internal/harness/merge"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// asking is the timeout for a whole series of queries.
const asking = time.Minute

// allAnswers dumps the state of an idle metastore through the client and admin APIs, one line per item. It omits values that depend on
// the current time.
func allAnswers(t *testing.T, conn *grpc.ClientConn) []string {
	t.Helper()
	return answersIn(t, conn, func(block *metastorev1.BlockMeta) *metastorev1.BlockMeta { return block })
}

// blockForm returns the form of a block's metadata that is compared.
type blockForm func(*metastorev1.BlockMeta) *metastorev1.BlockMeta

func answersIn(t *testing.T, conn *grpc.ClientConn, form blockForm) []string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), asking)
	defer cancel()
	var lines []string
	for _, tenant := range tenantsOf(ctx, t, conn) {
		stats, err := metastorev1.NewTenantServiceClient(conn).GetTenant(ctx, &metastorev1.GetTenantRequest{TenantId: tenant})
		must(t, err)
		lines = append(lines, fmt.Sprintf("tenant %s: %v, %d to %d", tenant,
			stats.GetStats().GetDataIngested(), stats.GetStats().GetOldestProfileTime(), stats.GetStats().GetNewestProfileTime()))
		lines = append(lines, blocksOf(ctx, t, conn, tenant, form)...)
		lines = append(lines, labelsOf(ctx, t, conn, tenant)...)
	}
	lines = append(lines, clusterOf(ctx, t, conn)...)
	lines = append(lines, deletionsOf(ctx, t, conn)...)
	lines = append(lines, rangesOf(ctx, t, conn)...)
	lines = append(lines, jobsOf(ctx, t, conn)...)
	return append(lines, tombstonesOf(ctx, t, conn)...)
}

func tenantsOf(ctx context.Context, t *testing.T, conn *grpc.ClientConn) []string {
	t.Helper()
	answer, err := metastorev1.NewTenantServiceClient(conn).GetTenants(ctx, &metastorev1.GetTenantsRequest{})
	must(t, err)
	return slices.Sorted(slices.Values(answer.GetTenantIds()))
}

// query returns all of a tenant's blocks up to the given time.
func query(ctx context.Context, t *testing.T, conn *grpc.ClientConn, tenant string, until int64) []*metastorev1.BlockMeta {
	t.Helper()
	answer, err := metastorev1.NewMetadataQueryServiceClient(conn).QueryMetadata(ctx, &metastorev1.QueryMetadataRequest{
		TenantId: []string{tenant}, EndTime: until, Query: "{}", Labels: []string{"service_name", "datum"},
	})
	must(t, err)
	return answer.GetBlocks()
}

// blocksOf finds a tenant's blocks as a query-frontend does, and then reads their full metadata as a compaction-worker does.
func blocksOf(ctx context.Context, t *testing.T, conn *grpc.ClientConn, tenant string, form blockForm) []string {
	t.Helper()
	type where struct {
		tenant string
		shard  uint32
	}
	ids := map[where][]string{}
	for _, block := range query(ctx, t, conn, tenant, math.MaxInt64) {
		at := where{block.TenantName(), block.GetShard()}
		ids[at] = append(ids[at], block.GetId())
	}
	var lines []string
	for at, asked := range ids {
		answer, err := metastorev1.NewIndexServiceClient(conn).GetBlockMetadata(ctx, &metastorev1.GetBlockMetadataRequest{
			Blocks: &metastorev1.BlockList{Tenant: at.tenant, Shard: at.shard, Blocks: asked},
		})
		must(t, err)
		if len(answer.GetBlocks()) != len(asked) {
			t.Errorf("%d of %d blocks of %q in shard %d are there", len(answer.GetBlocks()), len(asked), at.tenant, at.shard)
		}
		for _, block := range answer.GetBlocks() {
			lines = append(lines, fmt.Sprintf("tenant %s: block %s of %q, shard %d, level %d: %s", tenant, block.GetId(), at.tenant, at.shard,
				block.GetCompactionLevel(), digest(t, form(block))))
		}
	}
	slices.Sort(lines)
	return lines
}

func digest(t *testing.T, message proto.Message) string {
	t.Helper()
	content, err := proto.MarshalOptions{Deterministic: true}.Marshal(message)
	must(t, err)
	return fmt.Sprintf("%x", sha256.Sum256(content))[:16]
}

func labelsOf(ctx context.Context, t *testing.T, conn *grpc.ClientConn, tenant string) []string {
	t.Helper()
	answer, err := metastorev1.NewMetadataQueryServiceClient(conn).QueryMetadataLabels(ctx, &metastorev1.QueryMetadataLabelsRequest{
		TenantId: []string{tenant}, EndTime: math.MaxInt64, Query: "{}", Labels: []string{"service_name", "datum"},
	})
	must(t, err)
	return []string{fmt.Sprintf("tenant %s: %d sets of labels: %s", tenant, len(answer.GetLabels()), digest(t, answer))}
}

func rangesOf(ctx context.Context, t *testing.T, conn *grpc.ClientConn) []string {
	t.Helper()
	answer, err := adminv1.NewAdminServiceClient(conn).Status(ctx, &adminv1.StatusRequest{})
	must(t, err)
	var lines []string
	for _, r := range answer.GetMap().GetRanges() {
		lines = append(lines, fmt.Sprintf("range %d: %v from %x to %x, group %d, epoch %d",
			r.GetRangeId(), r.GetKeyspace(), r.GetLo(), r.GetHi(), r.GetGroupId(), r.GetEpoch()))
	}
	return lines
}

// clusterOf describes the cluster's identity, its settings, its nodes and its groups.
func clusterOf(ctx context.Context, t *testing.T, conn *grpc.ClientConn) []string {
	t.Helper()
	answer, err := adminv1.NewAdminServiceClient(conn).Status(ctx, &adminv1.StatusRequest{})
	must(t, err)
	c := answer.GetMap().GetCluster()
	lines := []string{fmt.Sprintf("cluster %s: made at %d, %v with seed %d, next group %d, next range %d",
		c.GetClusterId(), c.GetCreatedAt(), c.GetHashFunction(), c.GetHashSeed(), c.GetNextGroupId(), c.GetNextRangeId())}
	for field, value := range c.GetSettings().ProtoReflect().Range {
		lines = append(lines, fmt.Sprintf("setting %s: %v", field.Name(), value))
	}
	for _, n := range answer.GetMap().GetNodes() {
		lines = append(lines, fmt.Sprintf("node %s: %v, zone %q, joined at %d", n.GetNodeId(), n.GetState(), n.GetZone(), n.GetJoinedAt()))
	}
	for _, g := range answer.GetMap().GetGroups() {
		for _, r := range g.GetReplicas() {
			lines = append(lines, fmt.Sprintf("group %d: %v, %v on node %s", g.GetGroupId(), g.GetState(), r.GetRole(), r.GetNodeId()))
		}
	}
	slices.Sort(lines)
	return lines
}

// deletionsOf lists the deleted services of all tenants.
func deletionsOf(ctx context.Context, t *testing.T, conn *grpc.ClientConn) (lines []string) {
	t.Helper()
	for _, tenant := range tenantsOf(ctx, t, conn) {
		answer, err := adminv1.NewAdminServiceClient(conn).ListServiceDeletions(ctx, &adminv1.ListServiceDeletionsRequest{Tenant: tenant})
		if status.Code(err) == codes.Unimplemented { // a release before 0.2.0 is being recorded
			return nil
		}
		must(t, err)
		for _, d := range answer.GetDeletions() {
			lines = append(lines, fmt.Sprintf("tenant %s: service %s is deleted until %d, and left in %d blocks",
				tenant, d.GetService(), d.GetUntil(), d.GetBlocks()))
		}
	}
	return lines
}

// listed is the maximum number of items that the admin API's list calls are asked for. No test cluster holds that many.
const listed = 10_000

func jobsOf(ctx context.Context, t *testing.T, conn *grpc.ClientConn) []string {
	t.Helper()
	answer, err := adminv1.NewAdminServiceClient(conn).CompactionStatus(ctx, &adminv1.CompactionStatusRequest{Limit: listed})
	must(t, err)
	var lines []string
	for _, group := range answer.GetGroups() {
		if group.GetError() != "" {
			t.Errorf("compaction of group %d: %s", group.GetGroupId(), group.GetError())
		}
		if group.GetStatus().GetPaused() {
			lines = append(lines, fmt.Sprintf("group %d: compaction is paused", group.GetGroupId()))
		}
		for _, job := range group.GetStatus().GetJobs() {
			lines = append(lines, fmt.Sprintf("group %d: job %s of %q, shard %d, level %d, made at %d: %d sources, %d tombstones, token %d, %d failures",
				group.GetGroupId(), job.GetName(), job.GetTenant(), job.GetShard(), job.GetLevel(), job.GetCreatedAt(),
				job.GetSources(), job.GetTombstones(), job.GetToken(), job.GetFailures()))
		}
		for _, key := range group.GetStatus().GetKeys() {
			lines = append(lines, fmt.Sprintf("group %d: %d blocks of %q, shard %d, level %d wait for compaction",
				group.GetGroupId(), key.GetBlocks(), key.GetTenant(), key.GetShard(), key.GetLevel()))
		}
	}
	slices.Sort(lines)
	return lines
}

func tombstonesOf(ctx context.Context, t *testing.T, conn *grpc.ClientConn) []string {
	t.Helper()
	answer, err := adminv1.NewAdminServiceClient(conn).ListTombstones(ctx, &adminv1.ListTombstonesRequest{Limit: listed})
	must(t, err)
	var lines []string
	for _, group := range answer.GetGroups() {
		if group.GetError() != "" {
			t.Errorf("tombstones of group %d: %s", group.GetGroupId(), group.GetError())
		}
		for _, tombstone := range group.GetList().GetTombstones() {
			stone := tombstone.GetTombstone()
			lines = append(lines, fmt.Sprintf("group %d: tombstone %s of %d blocks since %d, job %q: %s", group.GetGroupId(),
				cmp.Or(stone.GetBlocks().GetName(), stone.GetShard().GetName()), len(stone.GetBlocks().GetBlocks()),
				tombstone.GetSince(), tombstone.GetJob(), digest(t, stone)))
		}
	}
	slices.Sort(lines)
	return lines
}

// dataOf counts how often each dataset occurs in the blocks of all tenants, up to the given time. A dataset is identified by its
// tenant, name, time range and labels, and not by its block, so compaction does not change the result.
func dataOf(t *testing.T, conn *grpc.ClientConn, until int64) map[string]int {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), asking)
	defer cancel()
	found := map[string]int{}
	for _, tenant := range tenantsOf(ctx, t, conn) {
		for _, block := range query(ctx, t, conn, tenant, until) {
			for _, dataset := range block.GetDatasets() {
				if merge.IsIndex(dataset) { // Each job builds a new one.
					continue
				}
				found[fmt.Sprintf("%s/%s from %d to %d:%s",
					tenant, block.StringAt(dataset.GetName()), dataset.GetMinTime(), dataset.GetMaxTime(), labelSets(block, dataset))]++
			}
		}
	}
	return found
}

// labelSets formats a dataset's label sets. Each set is encoded as a pair count, followed by the string references of the pairs.
func labelSets(block *metastorev1.BlockMeta, dataset *metastorev1.Dataset) string {
	var sets []string
	for rest := dataset.GetLabels(); len(rest) > 0; {
		size := 1 + 2*int(rest[0])
		var set strings.Builder
		for _, ref := range rest[1:size] {
			fmt.Fprintf(&set, " %q", block.StringAt(ref))
		}
		sets, rest = append(sets, set.String()), rest[size:]
	}
	slices.Sort(sets)
	return strings.Join(sets, ",")
}

// outboxes returns the number of pending transfers.
func outboxes(t *testing.T, conn *grpc.ClientConn) (waiting uint64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), asking)
	defer cancel()
	answer, err := adminv1.NewAdminServiceClient(conn).TransferStatus(ctx, &adminv1.TransferStatusRequest{})
	must(t, err)
	for _, group := range answer.GetGroups() {
		if group.GetError() != "" {
			waiting++ // a group that did not respond may have pending transfers
		}
		waiting += group.GetStatus().GetTransfers()
	}
	return waiting
}

// dialed returns a connection that is closed when the test ends.
func dialed(t *testing.T, address string) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(100<<20)))
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}
