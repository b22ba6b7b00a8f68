package main

import (
	"context"
	"math"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/proto/raftnode"
)

// stockMetastore stands in for Pyroscope's own metastore. It keeps its index in a Skerry server without a bucket. Two fake replicas
// in front of that server offer only the metastore.v1 API, with the limits and gaps of Pyroscope's implementation.
type stockMetastore struct {
	metastorev1.UnimplementedIndexServiceServer
	metastorev1.UnimplementedMetadataQueryServiceServer
	metastorev1.UnimplementedTenantServiceServer
	raftnode.UnimplementedRaftNodeServiceServer

	store     *serverProcess
	replicas  []*grpc.Server
	addresses string

	leader      atomic.Int64
	commitIndex atomic.Uint64
	// hidden is the id of a block that is omitted from all query results, to simulate an unexplained gap.
	hidden atomic.Pointer[string]
	// Calls of GetBlockMetadata hang once lookupsLeft is below zero.
	lookupsLeft atomic.Int64

	mu   sync.Mutex
	adds map[string]int
}

// stockResponseBlocks simulates the limit of 100 MiB for a response.
const stockResponseBlocks = 15

var errResponseTooLarge = status.Error(codes.ResourceExhausted, "trying to send message larger than max")

func startStock(t *testing.T) *stockMetastore {
	t.Helper()
	m := &stockMetastore{store: startServe(t, t.TempDir()), adds: map[string]int{}}
	m.lookupsLeft.Store(math.MaxInt64)
	m.commitIndex.Store(1000)
	for replica := range int64(2) {
		server := grpc.NewServer(grpc.UnaryInterceptor(func(ctx context.Context, request any, call *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
			if m.leader.Load() != replica && call.FullMethod != raftnode.RaftNodeService_NodeInfo_FullMethodName {
				return nil, status.Error(codes.Unavailable, "node is not the leader")
			}
			return handle(ctx, request)
		}))
		metastorev1.RegisterIndexServiceServer(server, m)
		metastorev1.RegisterMetadataQueryServiceServer(server, m)
		metastorev1.RegisterTenantServiceServer(server, m)
		raftnode.RegisterRaftNodeServiceServer(server, m)
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		go server.Serve(listener) //nolint:errcheck // It ends when the server is stopped.
		if replica > 0 {
			m.addresses += ","
		}
		m.replicas, m.addresses = append(m.replicas, server), m.addresses+listener.Addr().String()
	}
	t.Cleanup(m.stop)
	return m
}

func (m *stockMetastore) stop() {
	for _, replica := range m.replicas {
		replica.Stop()
	}
}

func (m *stockMetastore) NodeInfo(context.Context, *raftnode.NodeInfoRequest) (*raftnode.NodeInfoResponse, error) {
	return &raftnode.NodeInfoResponse{}, nil
}

func (m *stockMetastore) ReadIndex(context.Context, *raftnode.ReadIndexRequest) (*raftnode.ReadIndexResponse, error) {
	return &raftnode.ReadIndexResponse{CommitIndex: m.commitIndex.Add(1)}, nil
}

// AddBlock counts the adds of each block, because Pyroscope may compact a block twice if it was added twice.
func (m *stockMetastore) AddBlock(ctx context.Context, request *metastorev1.AddBlockRequest) (*metastorev1.AddBlockResponse, error) {
	m.mu.Lock()
	m.adds[request.GetBlock().GetId()]++
	m.mu.Unlock()
	return m.store.AddBlock(ctx, request)
}

func (m *stockMetastore) GetBlockMetadata(ctx context.Context, request *metastorev1.GetBlockMetadataRequest) (*metastorev1.GetBlockMetadataResponse, error) {
	if m.lookupsLeft.Add(-1) < 0 {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	response, err := m.store.GetBlockMetadata(ctx, request)
	if len(response.GetBlocks()) > stockResponseBlocks {
		return nil, errResponseTooLarge
	}
	return response, err
}

// QueryMetadata imitates a gap in Pyroscope's queries: it omits blocks that were created more than a day after the end of the
// query's time range.
func (m *stockMetastore) QueryMetadata(ctx context.Context, request *metastorev1.QueryMetadataRequest) (*metastorev1.QueryMetadataResponse, error) {
	response, err := m.store.QueryMetadata(ctx, request)
	if err != nil {
		return nil, err
	}
	response.Blocks = slices.DeleteFunc(response.Blocks, func(block *metastorev1.BlockMeta) bool {
		id, _ := metastorev1.ParseID(block.GetId()) // The store accepts only valid ids.
		hidden := m.hidden.Load()
		return id.Timestamp().Sub(time.UnixMilli(request.GetEndTime())) > 24*time.Hour || hidden != nil && *hidden == block.GetId()
	})
	if len(response.Blocks) > stockResponseBlocks {
		return nil, errResponseTooLarge
	}
	return response, nil
}

func (m *stockMetastore) QueryMetadataLabels(ctx context.Context, r *metastorev1.QueryMetadataLabelsRequest) (*metastorev1.QueryMetadataLabelsResponse, error) {
	return m.store.QueryMetadataLabels(ctx, r)
}

// compacted reports whether a tenant has a compacted block. Pyroscope does not know a tenant whose data is only in segments.
func (m *stockMetastore) compacted(ctx context.Context, tenant string) (bool, error) {
	response, err := m.store.QueryMetadata(ctx, everything(tenant))
	return slices.ContainsFunc(response.GetBlocks(), func(block *metastorev1.BlockMeta) bool { return block.GetCompactionLevel() > 0 }), err
}

func (m *stockMetastore) GetTenants(ctx context.Context, request *metastorev1.GetTenantsRequest) (*metastorev1.GetTenantsResponse, error) {
	all, err := m.store.GetTenants(ctx, request)
	response := &metastorev1.GetTenantsResponse{}
	for _, tenant := range all.GetTenantIds() {
		known, err := m.compacted(ctx, tenant)
		if err != nil {
			return nil, err
		}
		if known {
			response.TenantIds = append(response.TenantIds, tenant)
		}
	}
	return response, err
}

func (m *stockMetastore) GetTenant(ctx context.Context, request *metastorev1.GetTenantRequest) (*metastorev1.GetTenantResponse, error) {
	known, err := m.compacted(ctx, request.GetTenantId())
	if err != nil || !known {
		return &metastorev1.GetTenantResponse{}, err
	}
	return m.store.GetTenant(ctx, request)
}

func everything(tenants ...string) *metastorev1.QueryMetadataRequest {
	return &metastorev1.QueryMetadataRequest{TenantId: tenants, EndTime: time.Now().Add(time.Hour).UnixMilli(), Query: "{}", Labels: []string{"service_name"}}
}
