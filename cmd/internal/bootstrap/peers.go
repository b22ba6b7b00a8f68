package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/base/signpost"
	"github.com/skerrydb/skerry/internal/netfault"
	"github.com/skerrydb/skerry/internal/retry"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// peer is a connection to one of the initial nodes.
type peer struct {
	address string
	node    nodev1.NodeServiceClient
	conn    *grpc.ClientConn
}

type peers []*peer

func (c *Client) dialPeers(addresses []string) (p peers, err error) {
	for _, address := range addresses {
		conn, err := c.Dial(address)
		if err != nil {
			p.close()
			return nil, err
		}
		p = append(p, &peer{address, nodev1.NamedClient(conn, nodev1.Names{}, false), conn})
	}
	return p, nil
}

func (p peers) close() {
	for _, peer := range p {
		_ = peer.conn.Close()
	}
}

func (p peers) at(address string) *peer {
	return p[slices.IndexFunc(p, func(peer *peer) bool { return peer.address == address })]
}

// Hello asks the node at an address for its identity, and retries while the node is unavailable.
func (c *Client) Hello(ctx context.Context, address string) (*nodev1.HelloResponse, error) {
	there, err := c.dialPeers([]string{address})
	if err != nil {
		return nil, err
	}
	defer there.close()
	return c.hello(ctx, there[0])
}

func (c *Client) hello(ctx context.Context, peer *peer) (hello *nodev1.HelloResponse, err error) {
	err = c.retryCall(ctx, peer, "Hello", c.Timeout, func(ctx context.Context) error {
		hello, err = peer.node.Hello(ctx, &nodev1.HelloRequest{})
		return err
	})
	return hello, err
}

// retryCall retries an idempotent call while the node is unavailable. Two limits apply. No retry starts after the client's -timeout
// has passed. The parameter "timeout" limits the total time, including the wait for a slow response.
func (c *Client) retryCall(ctx context.Context, peer *peer, what string, timeout time.Duration, call func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	reach, stop := context.WithTimeout(limited, c.Timeout)
	defer stop()
	for {
		err := call(limited)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return operation.ErrInterrupted
		}
		if s := status.Convert(err); s.Code() != codes.Unavailable || !retry.Pause(reach, pollInterval) {
			return &peerError{peer.address, what, s, timeout}
		}
	}
}

const pollInterval = 200 * time.Millisecond

// awaitReady returns when all nodes serve.
func (f *Founding) awaitReady(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, f.WaitTimeout)
	defer cancel()
	for _, peer := range f.peers {
		for {
			answer, err := healthv1.NewHealthClient(peer.conn).Check(limited, &healthv1.HealthCheckRequest{})
			if err == nil && answer.GetStatus() == healthv1.HealthCheckResponse_SERVING {
				break
			}
			if !retry.Pause(limited, pollInterval) {
				if ctx.Err() != nil {
					return operation.ErrInterrupted
				}
				return &operation.PendingError{Text: fmt.Sprintf("the cluster was created, but %s still does not serve requests after %s: "+
					"check /readyz at that node's -http.address, and the node's log", peer.address, f.WaitTimeout)}
			}
		}
		if err := f.stepf("%s serves\n", peer.address); err != nil {
			return err
		}
	}
	return nil
}

// peerError is a failed call to a node, with a message for the user.
type peerError struct {
	address, what string
	status        *status.Status
	timeout       time.Duration // the timeout of the call, including retries
}

func (e *peerError) Error() string {
	failed := &operation.Error{Addr: e.address, Status: e.status}
	if remedy := operation.OtherProtocol(e.status.Message()); remedy != "" && failed.Unreachable() {
		return fmt.Sprintf("%s: %s: %s", e.address, netfault.Plain(e.status.Message()), remedy)
	}
	referral, referred := signpost.In(e.status)
	switch {
	case referral.ToNodes:
		return fmt.Sprintf("%s is a router without a node: give the address of each node; the router knows of %s", e.address, strings.Join(referral.Addresses, ", "))
	case referred:
		return fmt.Sprintf("%s: %s", e.address, failed.Error())
	case e.what != "Hello" && e.status.Code() == codes.DeadlineExceeded:
		return fmt.Sprintf("%s is reachable, but has not responded to %s within %s: it is busy, see its log", e.address, e.what, e.timeout)
	case e.status.Code() == codes.Unavailable && failed.Unreachable(), e.status.Code() == codes.DeadlineExceeded:
		return fmt.Sprintf("no node answers at %s (%s): start the node with that -node.address, or correct the address", e.address,
			strings.TrimSuffix(netfault.Plain(e.status.Message()), "."))
	case e.status.Code() == codes.Unimplemented:
		return fmt.Sprintf("%s does not serve the node API: give the -node.address of a node, not its -grpc.address, nor a router", e.address)
	}
	return fmt.Sprintf("%s refuses %s: %s", e.address, e.what, failed.Error())
}

// Refused reports whether an error of skerry init is a permanent refusal by a node, so that a retry cannot help.
func Refused(err error) bool {
	var failed *peerError
	return errors.As(err, &failed) && (failed.status.Code() == codes.FailedPrecondition || failed.status.Code() == codes.PermissionDenied)
}
