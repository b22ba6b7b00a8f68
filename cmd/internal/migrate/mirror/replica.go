package mirror

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/partial"
)

// Dial returns a new connection to one replica of a metastore.
type Dial func() (*grpc.ClientConn, error)

// replica calls one address. It replaces its connection after a timeout, because a firewall or a balancer can drop a connection
// without closing it. Keepalive pings would also detect that, but a server closes connections whose pings it finds too frequent.
type replica struct {
	dial    Dial
	timeout time.Duration

	mu   sync.Mutex
	conn *connection
}

// connection is closed when it has been replaced and its last call has ended.
type connection struct {
	*grpc.ClientConn
	calls int
}

// use returns the current connection for one call, which must end with done.
func (r *replica) use() (*connection, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.conn == nil {
		conn, err := r.dial()
		if err != nil {
			return nil, err
		}
		r.conn = &connection{ClientConn: conn}
	}
	r.conn.calls++
	return r.conn, nil
}

// done ends a call. If replace is set, later calls get a new connection.
func (r *replica) done(c *connection, replace bool) {
	r.mu.Lock()
	if replace && r.conn == c {
		r.conn = nil
	}
	c.calls--
	unused := c.calls == 0 && r.conn != c
	r.mu.Unlock()
	if unused {
		_ = c.Close() // A connection buffers no data, so an error loses nothing.
	}
}

// disconnect gives up the current connection.
func (r *replica) disconnect() {
	if c, err := r.use(); err == nil {
		r.done(c, true)
	}
}

func (r *replica) invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	c, err := r.use()
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	err = c.Invoke(partial.Refuse(limited), method, request, response, options...)
	r.done(c, status.Code(err) == codes.DeadlineExceeded)
	return err
}
