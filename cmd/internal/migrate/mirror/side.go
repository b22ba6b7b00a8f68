package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/proto/raftnode"
)

// Side is one of the two metastores. It has a connection for each replica, because only the leader of Pyroscope's metastore
// serves all calls.
type Side struct {
	name     string
	replicas []*replica
	timeout  time.Duration
	// preferred is the index of the replica that the next call tries first.
	preferred atomic.Int64
	// interruptions counts the calls that have reached no replica. After such a call, a different metastore may be serving the same address.
	interruptions atomic.Uint64

	index   metastorev1.IndexServiceClient
	queries metastorev1.MetadataQueryServiceClient
	tenants metastorev1.TenantServiceClient
	jobs    metastorev1.CompactionOperatorClient
	raft    raftnode.RaftNodeServiceClient
	admin   adminv1.AdminServiceClient
}

// NewSide returns a client for a metastore with at least one replica. The timeout limits each attempt of a call, and also the time
// during which a call is retried. The caller must close the client.
func NewSide(name string, replicas []Dial, timeout time.Duration) (*Side, error) {
	s := &Side{name: name, timeout: timeout}
	for _, dial := range replicas {
		conn, err := dial()
		if err != nil {
			return nil, errors.Join(err, s.Close())
		}
		s.replicas = append(s.replicas, &replica{dial: dial, timeout: timeout, conn: &connection{ClientConn: conn}})
	}
	c := failover{s}
	s.index, s.queries, s.tenants = metastorev1.NewIndexServiceClient(c), metastorev1.NewMetadataQueryServiceClient(c), metastorev1.NewTenantServiceClient(c)
	s.jobs = metastorev1.CompactionOperatorClient{Conn: c}
	s.raft, s.admin = raftnode.NewRaftNodeServiceClient(c), adminv1.NewAdminServiceClient(c)
	return s, nil
}

// Close closes the connections. It never fails.
func (s *Side) Close() error {
	for _, r := range s.replicas {
		r.disconnect()
	}
	return nil
}

func (s *Side) String() string { return s.name }

// failover sends each call to the replica that responded last, and tries the others if that one fails.
type failover struct{ *Side }

const retryPause = 100 * time.Millisecond

var indexChanges = []string{
	metastorev1.IndexService_AddBlock_FullMethodName, adminv1.AdminService_ImportBlocks_FullMethodName, adminv1.AdminService_ForgetBlocks_FullMethodName,
}

func unreachable(err error) bool {
	code := status.Code(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded
}

func (f failover) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	started := time.Now()
	for attempt := 1; ; attempt++ {
		preferred := f.preferred.Load()
		err := f.replicas[preferred].invoke(ctx, method, request, response, options...)
		if err == nil {
			return nil
		}
		if unreachable(err) {
			f.interruptions.Add(1)
			f.preferred.CompareAndSwap(preferred, (preferred+1)%int64(len(f.replicas)))
		}
		// Calls that change an index are left to a later pass, which first checks that the metastore is still the same one. Also,
		// Pyroscope before 2.5 queues a block for compaction twice if the block is added twice.
		code := status.Code(err)
		again := (code == codes.Unavailable || code == codes.Aborted) && !slices.Contains(indexChanges, method)
		if !again || time.Since(started) > f.timeout {
			return &callError{side: f.name, method: method[strings.LastIndex(method, "/")+1:], status: status.Convert(err)}
		}
		if attempt%len(f.replicas) == 0 && sleep(ctx, retryPause) != nil {
			return ctx.Err()
		}
	}
}

func (failover) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, errors.New("a mirror makes no streaming calls")
}

// callError is a failed call, with the side that it went to.
type callError struct {
	side, method string
	status       *status.Status
}

func (e *callError) Error() string {
	return fmt.Sprintf("%s at %s: %s: %s", e.method, e.side, e.status.Code(), e.status.Message())
}

func (e *callError) GRPCStatus() *status.Status { return e.status }

// tooLarge reports whether a failed call may succeed if it asks for less data. That includes internal errors, because Pyroscope
// reports a query timeout as one.
func tooLarge(err error) bool {
	code := status.Code(err)
	return code == codes.ResourceExhausted || code == codes.DeadlineExceeded || code == codes.Internal
}

// stopped reports whether no replica accepts a connection. A metastore without a leader is not stopped, because it may elect one.
func (s *Side) stopped(ctx context.Context) bool {
	// A replica serves NodeInfo without contacting the other replicas, so a failure means that the connection has failed.
	responds := func(r *replica) bool {
		err := r.invoke(ctx, raftnode.RaftNodeService_NodeInfo_FullMethodName, &raftnode.NodeInfoRequest{}, &raftnode.NodeInfoResponse{})
		// A failed TLS handshake shows that a server is running. gRPC has no code for that error, so match its text.
		return !unreachable(err) || strings.Contains(err.Error(), "handshake failed: tls:")
	}
	for _, r := range s.replicas {
		if responds(r) {
			return false
		}
		// Only a new connection shows that the replica is down. The old one may be dead, or may be waiting before it reconnects.
		r.disconnect()
		if responds(r) {
			return false
		}
	}
	return ctx.Err() == nil
}

// place is the tenant and shard under which a block is indexed. The tenant of a segment is empty.
type place struct {
	tenant string
	shard  uint32
}

func placeOf(block *metastorev1.BlockMeta) place { return place{block.TenantName(), block.GetShard()} }

// blocks maps ids to metadata.
type blocks map[string]*metastorev1.BlockMeta

// lookUp returns the full metadata of the given blocks. Blocks that the metastore does not have are left out.
func (s *Side) lookUp(ctx context.Context, at place, ids []string) (blocks, error) {
	found := blocks{}
	for size := len(ids); len(ids) > 0; {
		some := ids[:min(size, len(ids))]
		response, err := s.index.GetBlockMetadata(ctx, &metastorev1.GetBlockMetadataRequest{
			Blocks: &metastorev1.BlockList{Tenant: at.tenant, Shard: at.shard, Blocks: some},
		})
		if tooLarge(err) && len(some) > 1 {
			size = (len(some) + 3) / 4
			continue
		}
		if err != nil {
			return nil, err
		}
		for _, block := range response.GetBlocks() {
			found[block.GetId()] = block
		}
		ids = ids[len(some):]
	}
	return found, nil
}

// query returns the blocks that match, with only the datasets that match.
func (s *Side) query(ctx context.Context, request *metastorev1.QueryMetadataRequest) (blocks, error) {
	response, err := s.queries.QueryMetadata(ctx, request)
	found := make(blocks, len(response.GetBlocks()))
	for _, block := range response.GetBlocks() {
		found[block.GetId()] = block
	}
	return found, err
}

func (s *Side) listTenants(ctx context.Context) ([]string, error) {
	response, err := s.tenants.GetTenants(ctx, &metastorev1.GetTenantsRequest{})
	return response.GetTenantIds(), err
}
