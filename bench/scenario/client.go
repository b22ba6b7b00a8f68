package scenario

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/internal/retry"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// These are the defaults of Pyroscope's components. A timeout covers all attempts of a call.
const (
	workerTimeout, queryTimeout = 5 * time.Second, 20 * time.Second
	attemptsMax                 = 50
	backoffMin, backoffMax      = 10 * time.Millisecond, 100 * time.Millisecond
	workerInterval, workerSlots = 5 * time.Second, 4
)

// likePyroscope gives the session's calls Pyroscope's timeouts and retries, until the returned function is called.
// Loads near a server's limit need them: a longer timeout would hide failures, and retries feed an overload.
func (s *Session) likePyroscope() (undo func()) {
	plain := s.conns
	s.conns = retrying(plain)
	return func() { s.conns = plain }
}

func retrying(plain []grpc.ClientConnInterface) (conns []grpc.ClientConnInterface) {
	for i, conn := range plain {
		client := &retryingConn{ClientConnInterface: conn, nodes: plain}
		client.at.Store(int64(i))
		conns = append(conns, client)
	}
	return conns
}

// retryingConn stays with a node until a call fails there.
type retryingConn struct {
	grpc.ClientConnInterface
	nodes []grpc.ClientConnInterface
	at    atomic.Int64
}

func (c *retryingConn) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	timeout := queryTimeout
	switch request.(type) {
	case *metastorev1.AddBlockRequest:
		timeout = result.AddTimeout
	case *metastorev1.PollCompactionJobsRequest, *metastorev1.GetBlockMetadataRequest:
		timeout = workerTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	backoff := backoffMin
	for attempt := 1; ; attempt++ {
		at := c.at.Load()
		err := c.nodes[at].Invoke(ctx, method, request, response, options...)
		if err == nil || status.Code(err) == codes.InvalidArgument {
			return err
		}
		c.at.CompareAndSwap(at, (at+1)%int64(len(c.nodes)))
		if attempt == attemptsMax || !retry.Pause(ctx, backoff+rand.N(backoff)) {
			return err
		}
		backoff = min(2*backoff, backoffMax/2)
	}
}
