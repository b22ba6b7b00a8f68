package shardgroup_test

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// Each query of a shared call gets what it would get alone, or nothing at all if it is large or invalid.
func TestStreamsAreQueriedTogether(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.foundByOptions(1, 1, peerless)
		node := cl.node("a")
		m := rangeMapSoon(t, node)
		for serial := range 700 {
			add(t, node, m, testBlock(serial, "", 1, 0, map[bool]string{true: "small", false: "large"}[serial < 3]))
		}
		of := func(tenant, selector string) *nodev1.QueryRequest {
			request := everything(m)
			request.Tenants, request.Selector = []string{tenant}, selector
			return request
		}
		small := of("small", "{}")
		earlier := of("small", "{}")
		earlier.StartTime, earlier.EndTime = -2, -1
		request := &nodev1.QueryStreamsRequest{GroupId: dataGroup, Ranges: small.GetRanges(), Queries: []*nodev1.StreamsQuery{
			{Query: of("large", "{}")}, {Query: of("small", "{")}, {Query: small}, {Query: small, ForLabels: true}, {Query: of("nobody", "{}")},
			// Consecutive queries of one tenant and time range share their list of index shards, and no others may.
			{Query: earlier}, {Query: small}, {Query: small},
		}}
		response, err := node.Service().QueryStreams(t.Context(), request)
		if err != nil {
			t.Fatal(err)
		}
		got := response.GetResponses()
		if got[0].SizeVT() > 0 || got[1].SizeVT() > 0 {
			t.Errorf("the large query gets %d bytes, and the invalid one %d: want both left alone", got[0].SizeVT(), got[1].SizeVT())
		}
		blocks, _ := node.Service().QueryBlocks(t.Context(), small)
		labels, _ := node.Service().QueryLabels(t.Context(), small)
		blocks.Cost, labels.Cost = got[2].Cost(), got[3].Cost()
		if len(blocks.GetBlocks()) != 3 || !proto.Equal(got[2].GetBlocks(), blocks) || !proto.Equal(got[3].GetLabels(), labels) {
			t.Errorf("together: %v and %v; alone: %v and %v", got[2], got[3], blocks, labels)
		}
		if got[4].GetBlocks() == nil {
			t.Error("a query that finds nothing is left alone")
		}
		for i, want := range map[int]int{4: 0, 5: 0, 6: 3, 7: 3} {
			if found := len(got[i].GetBlocks().GetBlocks()); found != want {
				t.Errorf("query %d finds %d blocks, want %d", i, found, want)
			}
		}
		request.Ranges[0].Epoch++
		if _, err := node.Service().QueryStreams(t.Context(), request); fault.RouteDetail(err) == nil {
			t.Errorf("with another epoch: %v, want a routing error", err)
		}
		request.Queries = make([]*nodev1.StreamsQuery, nodev1.MaxStreamsQueries+1)
		if _, err := node.Service().QueryStreams(t.Context(), request); status.Code(err) != codes.InvalidArgument {
			t.Errorf("with too many queries: %v", err)
		}
	})
}

// Tenants of one group share a request, each with its own ranges. A group that fails, or cannot confirm its leader, gets an empty response and
// does not keep the others from theirs.
func TestGroupsAreQueriedTogether(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.foundByOptions(1, 2, peerless)
		node := cl.node("a")
		m := rangeMapSoon(t, node)
		requests := []*nodev1.QueryStreamsRequest{{GroupId: dataGroup}, {GroupId: dataGroup + 1}, {GroupId: 99}}
		for n := range 8 {
			tenant := fmt.Sprintf("tenant-%d", n)
			for serial := range n {
				add(t, node, m, testBlock(10*n+serial, tenant, 1, 1, tenant))
			}
			lo, hi := clusterv1.TenantSpan(tenant)
			piece := m.Cover(clusterv1.Keyspace_KEYSPACE_TENANT, lo, hi)[0]
			request := requests[piece.GroupID-dataGroup]
			// The first of a tenant's queries covers none of its blocks, so the next one must not reuse its list of index shards.
			point := clusterv1.TenantPoint(tenant, 2)
			for _, ref := range []*clusterv1.RangeRef{m.Cover(piece.Ref.Keyspace, point, point+1)[0].Ref, piece.Ref, piece.Ref} {
				request.Queries = append(request.Queries, &nodev1.StreamsQuery{Query: &nodev1.QueryRequest{
					GroupId: piece.GroupID, Ranges: []*clusterv1.RangeRef{ref}, Tenants: []string{tenant}, Selector: "{}", EndTime: 1 << 62,
				}})
			}
		}
		ask := func(want ...bool) {
			t.Helper()
			response, err := node.Service().QueryGroups(t.Context(), &nodev1.QueryGroupsRequest{Requests: requests})
			if err != nil {
				t.Fatal(err)
			}
			for i, served := range want {
				got := response.GetResponses()[i].GetResponses()
				if served != (len(got) > 0) {
					t.Fatalf("request %d has %d responses, want any: %v", i, len(got), served)
				}
				for j := range got {
					alone, err := node.Service().QueryBlocks(t.Context(), requests[i].GetQueries()[j].GetQuery())
					if err != nil {
						t.Fatal(err)
					}
					if alone.Cost = got[j].Cost(); !proto.Equal(got[j].GetBlocks(), alone) {
						t.Errorf("together: %v; alone: %v", got[j], alone)
					}
				}
			}
		}
		ask(true, true, false)

		_, stop := node.HoldRounds(dataGroup)
		began := time.Now()
		ask(false, true, false)
		if took := time.Since(began); took > time.Second/2 {
			t.Errorf("the group without a leader held up the call for %v", took)
		}
		stop()

		requests[1].Queries[0].Query.Ranges[0].Epoch++
		ask(true, false, false)
		requests = make([]*nodev1.QueryStreamsRequest, nodev1.MaxGroupsRequests+1)
		if _, err := node.Service().QueryGroups(t.Context(), &nodev1.QueryGroupsRequest{Requests: requests}); status.Code(err) != codes.InvalidArgument {
			t.Errorf("with too many requests: %v", err)
		}
	})
}
