package server

import (
	"context"
	"net"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/cmd/internal/base/signpost"
	"github.com/skerrydb/skerry/cmd/internal/security/access"
)

// openPort is a port that other machines can use without authentication.
type openPort struct{ setting, address string }

func (s *server) openPorts() []openPort {
	var open []openPort
	add := func(setting string, listener net.Listener) {
		if listener != nil && !loopback(listener.Addr()) {
			open = append(open, openPort{setting, listener.Addr().String()})
		}
	}
	if !s.security.requiresAuthentication(s.settings) {
		add("grpc.address", s.ports.public)
		add("node.address", s.ports.node)
		add("admin.address", s.ports.admin)
	}
	// The Raft port is open only without TLS. With TLS it always requires a node's certificate, and it never uses tokens.
	if s.settings.HasNode() && s.security.certs == nil && !signpost.OnLoopback(s.settings.RaftAddress) {
		open = append(open, openPort{"raft.address", s.settings.RaftAddress})
	}
	// HTTP never requires a certificate, so only roles protect it.
	if !s.security.rolesEnabled() {
		add("http.address", s.ports.http)
	}
	return open
}

// openPortSettings returns the address settings, such as grpc.address, of the ports that need no authentication. That includes
// ports on which the access file currently admits anonymous callers.
func (s *server) openPortSettings() []string {
	var settings []string
	for _, port := range s.openPorts() {
		settings = append(settings, port.setting)
	}
	if !s.security.rolesEnabled() || !s.security.gate.AdmitsAnonymous() {
		return settings
	}
	if s.ports.public != nil && !loopback(s.ports.public.Addr()) && !s.settings.TLS.RequireClientCert {
		settings = append(settings, "grpc.address")
	}
	if s.ports.http != nil && !loopback(s.ports.http.Addr()) {
		settings = append(settings, "http.address")
	}
	return settings
}

// warnOfOpenPorts logs the ports through which unauthenticated callers could change data.
func (s *server) warnOfOpenPorts() {
	for _, port := range s.openPorts() {
		log := s.log.With(zap.String("setting", port.setting), zap.String("address", port.address))
		switch port.setting {
		case "http.address":
		case "raft.address":
			log.Warn("whoever reaches this port may take part in Raft, and so change everything: secure it with TLS, or restrict network access")
		default:
			log.Warn("whoever reaches this port may read, change and delete everything: " +
				"secure it with TLS and -auth.file or -tls.require-client-cert, or restrict network access")
		}
	}
}

// reportOpenPorts adds a router's open ports to its health check responses, for skerry doctor. There is no other channel, because a
// router sends no heartbeats and may refer all other calls to a node.
func (s *server) reportOpenPorts(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if info.FullMethod == healthv1.Health_Check_FullMethodName && !s.settings.HasNode() {
		_ = grpc.SetHeader(ctx, metadata.MD{access.OpenPortsHeader: s.openPortSettings()}) // fails only if the caller has gone
	}
	return handler(ctx, request)
}
