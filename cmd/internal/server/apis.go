package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/experimental"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/skerrydb/skerry/cmd/internal/base/signpost"
	"github.com/skerrydb/skerry/cmd/internal/security/certs"
	"github.com/skerrydb/skerry/cmd/internal/server/connections"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router"
)

// api is one gRPC port.
type api struct {
	name     string
	listener net.Listener
	server   *grpc.Server
	// renew replaces the listener and the server of the public port with new ones. It is nil for other ports.
	renew func() error
}

func (a *api) serve(failed chan<- error) {
	server, listener := a.server, a.listener
	go func() {
		err := server.Serve(listener)
		if err != nil && !errors.Is(err, grpc.ErrServerStopped) && !errors.Is(err, net.ErrClosed) {
			failed <- fmt.Errorf("serve %s: %w", a.name, err)
		}
	}()
}

// serveAPIs starts the gRPC ports. The admin API is on admin.address if that is set. Otherwise it is on the node's port, and also
// on the public port if access control is enabled or that port listens on loopback. A port without the admin API or the node API
// refers CLI commands to a port that has the missing API.
func (s *server) serveAPIs(failed chan<- error) error {
	if err := s.addPublicAPI(); err != nil {
		return err
	}
	if err := s.addInnerAPIs(); err != nil {
		return err
	}
	for _, a := range s.apis {
		a.serve(failed)
	}
	return nil
}

func (s *server) addPublicAPI() error {
	if s.ports.public == nil {
		return nil
	}
	options, err := router.ServerOptions(s.routerOptions(), s.log.Named("grpc"), s.metrics)
	if err != nil {
		return err
	}
	s.clients = s.bounded(s.ports.public)
	nextListener := connections.Turns(s.streams, s.clients)
	s.public = &api{name: "the public API", renew: func() error {
		server, err := s.newGRPC(s.clients, certs.Port{Refused: s.countRefusal}, slices.Concat(s.sendingAway(), options))
		if err != nil {
			return err
		}
		s.router.RegisterPublic(server)
		if s.adminIsPublic() {
			s.router.RegisterAdmin(s.router.PublicRegistrar(server))
		} else {
			signpost.Refer(server, &adminv1.AdminService_ServiceDesc, s.whereIsAdmin)
		}
		signpost.Refer(server, &nodev1.NodeService_ServiceDesc, s.whereIsNode)
		s.public.server = server
		s.public.listener = nextListener()
		return nil
	}}
	if err := s.public.renew(); err != nil {
		return err
	}
	s.apis = append(s.apis, s.public)
	return nil
}

func (s *server) adminIsPublic() bool {
	return s.ports.admin == nil && s.ports.public != nil && (loopback(s.ports.public.Addr()) || s.security.rolesEnabled())
}

// addInnerAPIs adds the ports for nodes and operators.
func (s *server) addInnerAPIs() error {
	if s.ports.node == nil && s.ports.admin == nil {
		return nil
	}
	options, err := router.NodeServerOptions(s.tracing, s.log.Named("grpc"), s.metrics)
	if err != nil {
		return err
	}
	options = append(options, grpc.ChainStreamInterceptor(s.endWithProcess))
	if s.ports.node != nil {
		a, err := s.addAPI("the node API", s.bounded(s.ports.node), slices.Concat(options, s.node.ServerOptions()))
		if err != nil {
			return err
		}
		bounded := s.router.NodeRegistrar(a.server)
		nodev1.RegisterNodeServiceServer(bounded, s.node.Service())
		healthv1.RegisterHealthServer(bounded, s.health)
		s.router.RegisterIndex(signpost.ForCommands(bounded))
		if s.ports.admin == nil {
			s.router.RegisterAdmin(bounded)
		} else {
			signpost.Refer(a.server, &adminv1.AdminService_ServiceDesc, s.whereIsAdmin)
		}
	}
	if s.ports.admin != nil {
		a, err := s.addAPI("the admin API", s.bounded(s.ports.admin), options)
		if err != nil {
			return err
		}
		bounded := s.router.NodeRegistrar(a.server)
		healthv1.RegisterHealthServer(bounded, s.health)
		s.router.RegisterIndex(signpost.ForCommands(bounded))
		s.router.RegisterAdmin(bounded)
		signpost.Refer(a.server, &nodev1.NodeService_ServiceDesc, s.whereIsNode)
	}
	return nil
}

func (s *server) addAPI(name string, listener *connections.Listener, options []grpc.ServerOption) (*api, error) {
	server, err := s.newGRPC(listener, certs.Port{}, options)
	if err != nil {
		return nil, err
	}
	a := &api{name: name, listener: listener, server: server}
	s.apis = append(s.apis, a)
	return a, nil
}

func (s *server) newGRPC(listener *connections.Listener, port certs.Port, options []grpc.ServerOption) (*grpc.Server, error) {
	secured, err := s.security.serverOptions(port)
	if err != nil {
		return nil, err
	}
	answers := []grpc.ServerOption{
		grpc.ChainUnaryInterceptor(signpost.Identify(s.processIdentity), s.reportOpenPorts, s.markIncomplete, s.answers.Unary, s.redactEvents),
		experimental.BufferPool(s.answers.Pool()),
	}
	return grpc.NewServer(slices.Concat(listener.ServerOptions(), secured, answers, options)...), nil
}

// endWithProcess cancels streams when the process stops. Watches of the map and of health would otherwise never end.
func (s *server) endWithProcess(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	defer context.AfterFunc(s.streams, cancel)()
	return handler(service, boundStream{stream, ctx})
}

type boundStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (b boundStream) Context() context.Context { return b.ctx }
