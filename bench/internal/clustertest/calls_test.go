package clustertest

import (
	"cmp"
	"math"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// Polls and the steps of deletions mean the same to a node of the last release.
func TestCallsAcrossReleases(t *testing.T) {
	if testing.Short() {
		t.Skip("builds and runs processes")
	}
	for name, oldNode := range map[string]bool{"old node": true, "new node": false} {
		t.Run(name, func(t *testing.T) {
			bucket := t.TempDir()
			options := ClusterOptions{Founders: 1, Groups: 1, Args: []string{"-storage.filesystem.dir", bucket}}
			if oldNode {
				options.Binary = released(t, LastRelease())
			}
			c := startCluster(t, options)
			conn, err := grpc.NewClient(c.Nodes[0].API(), grpc.WithTransportCredentials(insecure.NewCredentials()))
			must(t, err)
			defer conn.Close()
			state, err := c.State(t.Context())
			must(t, err)
			m, err := clusterv1.NewMap(state.GetMap())
			must(t, err)
			names := nodev1.Names{ClusterID: state.GetMap().GetCluster().GetClusterId(), NodeID: state.GetLeaderNodeId()}
			n := calledNode{T: t, NodeServiceClient: nodev1.NamedClient(conn, names, true), m: m}
			n.group = m.Ranges(clusterv1.Keyspace_KEYSPACE_TENANT)[0].GetGroupId()

			n.checkPolls()
			awaitTakenOver(t, c)
			n.checkDeletions()
			_, err = n.WriteDeletionRecords(t.Context(), &nodev1.WriteDeletionRecordsRequest{GroupId: n.group})
			records, _ := filepath.Glob(filepath.Join(bucket, "skerry-record-deletion-*.json")) // The pattern is valid.
			if err != nil || len(records) == 0 {
				t.Errorf("records: %v, %v", records, err)
			}
			baselines := &nodev1.SizeBaselines{Tenants: []*nodev1.SizeBaseline{{Tenant: []byte("anna"), Limit: 1}}}
			_, err = n.AdoptBaselines(t.Context(), &nodev1.AdoptBaselinesRequest{GroupId: n.group, Baselines: baselines})
			must(t, err)
		})
	}
}

// Routers are upgraded last, so those of the last release must be able to delete on upgraded nodes.
func TestOldRouterDeletesOnNewNodes(t *testing.T) {
	if testing.Short() {
		t.Skip("builds and runs processes")
	}
	old := released(t, LastRelease())
	c := startCluster(t, ClusterOptions{
		Binary: old, Founders: 1, Groups: 1, Args: []string{"-storage.filesystem.dir", t.TempDir()},
	})
	operator(t, old, c.RouterAddress)("bench load -shape real -blocks 200 -tenants 2 -days 1", 0, "")
	again(t, c, c.Nodes[0], binary(t))
	awaitTakenOver(t, c)
	_, address := startRouter(t, c, old, "-tenants.allow-delete")
	skerry := operator(t, old, address)
	tenant, service := someService(t, routerConn(t, c))
	skerry("tenants delete "+tenant+" -service "+service+" -confirm "+tenant+"/"+service, 0, "")
	skerry("tenants delete "+tenant+" -confirm "+tenant, 0, "")
	if left := query(t.Context(), t, routerConn(t, c), tenant, math.MaxInt64); len(left) > 0 {
		t.Errorf("%d blocks are left", len(left))
	}
}

// No rolling upgrade can skip the last release. The process that starts gives way, so the cluster keeps serving.
func TestOutdatedReleaseIsRefused(t *testing.T) {
	if !*allReleases {
		t.Skip("takes -releases.all")
	}
	const advice = "first upgrade all nodes and routers to"
	today, outdated := binary(t), released(t, releases[len(releases)-2].commit)
	c := startCluster(t, ClusterOptions{Binary: outdated})
	first := c.Nodes[0]
	wantRefused(t, first, today, advice)
	again(t, c, first, outdated)

	for _, n := range c.Nodes {
		must(t, n.Stop())
		n.Process.Path = today
	}
	for _, n := range c.Nodes {
		must(t, n.Start())
	}
	for _, n := range c.Nodes {
		must(t, n.Process.AwaitReady(t.Context()))
	}
	wantRefused(t, first, outdated, advice)
	again(t, c, first, today)
}

// calledNode is the only node of a cluster with one data group.
type calledNode struct {
	*testing.T
	nodev1.NodeServiceClient
	m     *clusterv1.Map
	group uint64
}

func (n calledNode) rangeOf(span *clusterv1.RangeRef) *clusterv1.RangeRef {
	return n.m.Cover(span.Keyspace, span.Lo, span.Hi)[0].Ref
}

func (n calledNode) add(block *metastorev1.BlockMeta, span *clusterv1.RangeRef) {
	n.Helper()
	encoded, err := block.MarshalVT()
	must(n.T, err)
	_, err = n.AddBlock(n.Context(), &nodev1.AddBlockRequest{
		GroupId: n.group, Range: n.rangeOf(span), RequestId: []byte(block.Id[10:]), Block: encoded, FromClient: true,
	})
	must(n.T, err)
}

func (n calledNode) checkPolls() {
	poll := func(mode nodev1.PollMode, slots uint32, updates ...*metastorev1.CompactionJobStatusUpdate) *nodev1.PollCompactionResponse {
		response, err := n.PollCompaction(n.Context(), &nodev1.PollCompactionRequest{
			GroupId: n.group, Mode: mode, Poll: &metastorev1.PollCompactionJobsRequest{JobCapacity: slots, StatusUpdates: updates},
		})
		must(n.T, err)
		return response
	}
	const jobs = 2
	for i := range 20 * jobs {
		segment := letter(i, time.Now())
		segment.Shard = uint32(1 + i%jobs)
		n.add(segment, &clusterv1.RangeRef{Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM})
	}
	soon(n.T, "the jobs to be due", func() bool {
		due := poll(nodev1.PollMode_POLL_MODE_PROBE, 1).GetDue().GetLevels()
		return len(due) == 1 && due[0].Jobs == jobs
	})
	leases := poll(nodev1.PollMode_POLL_MODE_OFFER, 1).GetPoll().GetAssignments()
	if len(leases) != 1 {
		n.Fatalf("an offer gets %v, want the job that it has created", leases)
	}
	running := &metastorev1.CompactionJobStatusUpdate{
		Name: leases[0].Name, Token: leases[0].Token, Status: metastorev1.CompactionJobStatus_COMPACTION_STATUS_IN_PROGRESS,
	}
	for more, mode := range []nodev1.PollMode{nodev1.PollMode_POLL_MODE_REPORT, nodev1.PollMode_POLL_MODE_REPORT_AND_OFFER} {
		got := poll(mode, 1, running)
		if len(got.Poll.CompactionJobs) != more || len(got.Poll.Assignments) != 1+more || got.Filled != (more > 0) || got.Due == nil {
			n.Errorf("%v gets %v", mode, got)
		}
	}
}

// checkDeletions gives each case a tenant with one block.
func (n calledNode) checkDeletions() {
	untouched := &nodev1.DeletionRest{Blocks: 1}
	cutoff := time.Now().Add(-time.Hour)
	for i, test := range []struct {
		tenant, service string
		later           time.Duration
		// These are what is left of the whole tenant. after is nil if nothing changes.
		before, after *nodev1.DeletionRest
	}{
		{tenant: "anna", before: untouched, after: &nodev1.DeletionRest{Known: true}},
		{tenant: "bert", service: "shop", before: untouched},
		{tenant: "cleo", later: time.Hour, before: &nodev1.DeletionRest{Blocks: 1, BesideLaterData: true, Spanned: true}},
	} {
		block := letter(i, cutoff.Add(-time.Minute))
		block.Tenant, block.StringTable[2], block.CompactionLevel = 2, test.tenant, 3
		block.MaxTime += test.later.Milliseconds()
		block.Datasets[0].MaxTime = block.MaxTime
		n.add(block, clusterv1.TenantRef(test.tenant))
		request := func(service string) *nodev1.BegunDeletion {
			return &nodev1.BegunDeletion{
				GroupId: n.group, Range: n.rangeOf(clusterv1.TenantRef(test.tenant)),
				Deletion: &raftlogv1.DeletedService{Tenant: test.tenant, Service: service, Until: uint64(cutoff.UnixMilli())},
			}
		}
		wantLeft := func(want *nodev1.DeletionRest) {
			got, err := n.InspectDeletion(n.Context(), request(""))
			must(n.T, err)
			if !proto.Equal(got, want) {
				n.Errorf("left of %s: %v, want %v", test.tenant, got, want)
			}
		}
		wantLeft(test.before)
		wantLeft(test.before) // The first call has changed nothing.
		got, err := n.FinishDeletion(n.Context(), request(test.service))
		if err != nil || got.GetBesideLaterData() != test.before.BesideLaterData {
			n.Errorf("finishing %s: %v, %v", test.tenant, got, err)
		}
		wantLeft(cmp.Or(test.after, test.before))
	}
}
