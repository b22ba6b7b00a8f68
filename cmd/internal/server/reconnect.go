package server

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/skerrydb/skerry/cmd/internal/base/signpost"
	"github.com/skerrydb/skerry/internal/reasons"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// A balancer needs some seconds to notice an unready process, and sends its clients back until then. So the process asks them to
	// reconnect every reconnectSoon during the first reconnectLater of its trouble. After that it asks only every reconnectLater,
	// because the other routers are evidently no better.
	reconnectSoon, reconnectLater = 5 * time.Second, time.Minute
	// reconnectGrace is how long calls may go on over a connection whose client was asked to reconnect.
	reconnectGrace = 10 * time.Minute
)

// reconnects decides when a process asks its clients to reconnect.
type reconnects struct {
	// began is the start of the trouble, and asked is the last request. A trouble ends when there was none for reconnectLater.
	began, seen, asked time.Time
}

// due is called while the process cannot serve its clients.
func (r *reconnects) due(now time.Time) bool {
	if now.Sub(r.seen) > reconnectLater {
		r.began = now
	}
	r.seen = now
	pause := reconnectSoon
	if now.Sub(r.began) > reconnectLater {
		pause = reconnectLater
	}
	if now.Sub(r.asked) < pause {
		return false
	}
	r.asked = now
	return true
}

// clientsCanReturn reports whether clients could open new connections. With an expired certificate only their open ones still work.
func (s *server) clientsCanReturn() bool {
	if s.security.certs == nil {
		return true
	}
	now := time.Now().UnixNano()
	ended := func(c *nodev1.CertificateReport) bool { return c.GetNotAfter() < now }
	endedInUse := func(c *nodev1.ClientCertificate) bool { return c.GetNotAfter() < now && c.GetRefusal() == "" }
	return !slices.ContainsFunc(s.security.certs.Report(), ended) && !slices.ContainsFunc(s.security.certs.Clients(), endedInUse)
}

// askToReconnect ends the connections of the public port gracefully, so that a balancer can send their clients to another router.
// Pyroscope's client never reconnects by itself. gRPC can do this only by stopping a server, so a new one takes over the port.
func (s *server) askToReconnect(failed chan<- error) error {
	old := s.public.server
	if err := s.public.renew(); err != nil {
		return err
	}
	s.public.serve(failed)
	s.log.Info("asking the clients to reconnect, because this process cannot serve them", zap.NamedError("unready", s.ready()))
	s.background.Go(func() {
		ctx, cancel := context.WithTimeout(s.calls, reconnectGrace)
		defer cancel()
		stopGracefully(ctx, old)
	})
	return nil
}

// sendingAway returns the options for one server of the public port. While the node is sick, that server refuses the
// first call of each connection. Pyroscope dials the same address again after GOAWAY, and takes another only after an
// error. A client with one address just retries. A sick node replaces its server every minute, which bounds the set.
func (s *server) sendingAway() []grpc.ServerOption {
	var refused sync.Map
	intercept := func(ctx context.Context, request any, call *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if s.node == nil || !s.node.Sick() || !strings.HasPrefix(call.FullMethod, "/metastore.v1.") || signpost.IsCommand(ctx) {
			return next(ctx, request)
		}
		caller, _ := peer.FromContext(ctx)
		if _, before := refused.LoadOrStore(caller.Addr, true); before {
			return next(ctx, request)
		}
		return nil, reasons.ErrSentAway
	}
	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(intercept)}
}
