package founding

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/server/signpost"
	"github.com/skerrydb/skerry/internal/netfault"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// peer is a connection to one of the nodes given on the command line.
type peer struct {
	address string
	node    nodev1.NodeServiceClient
	health  healthv1.HealthClient
	conn    *grpc.ClientConn
}

type peers struct{ all []*peer }

func dialPeers(template client.Client, addresses []string) (*peers, error) {
	p := &peers{}
	for _, address := range addresses {
		c := template
		c.Addr = address
		conn, err := c.Dial()
		if err != nil {
			p.close()
			return nil, err
		}
		p.all = append(p.all, newPeer(address, conn))
	}
	return p, nil
}

func newPeer(address string, conn *grpc.ClientConn) *peer {
	return &peer{address, nodev1.NamedClient(conn, nodev1.Names{}, false), healthv1.NewHealthClient(conn), conn}
}

func (p *peers) close() {
	for _, peer := range p.all {
		_ = peer.conn.Close()
	}
}

func (p *peers) at(address string) *peer {
	for _, peer := range p.all {
		if peer.address == address {
			return peer
		}
	}
	return nil
}

// pollPause waits between two attempts, or until ctx ends.
func pollPause(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(200 * time.Millisecond):
		return nil
	}
}

// awaitReady returns when all nodes serve.
func (i *initialization) awaitReady(ctx context.Context, out io.Writer, peers *peers) error {
	limited, cancel := context.WithTimeout(ctx, i.waitTimeout)
	defer cancel()
	for _, peer := range peers.all {
		for {
			answer, err := peer.health.Check(limited, &healthv1.HealthCheckRequest{})
			if err == nil && answer.GetStatus() == healthv1.HealthCheckResponse_SERVING {
				break
			}
			if i.pause(limited) != nil {
				if ctx.Err() != nil {
					return client.ErrInterrupted
				}
				return &cli.PendingError{Text: fmt.Sprintf("the cluster was created, but %s still does not serve requests after %s: "+
					"check /readyz at that node's -http.address, and the node's log", peer.address, i.waitTimeout)}
			}
		}
		if _, err := fmt.Fprintf(out, "%s serves\n", peer.address); err != nil {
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
	failed := &client.Error{Addr: e.address, Status: e.status}
	if remedy := client.OtherProtocol(e.status.Message()); remedy != "" && failed.Unreachable() {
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
		return fmt.Sprintf("no node answers at %s (%s): start it with skerry node -node.address, or correct the address", e.address,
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
