package server

import (
	"net"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/cmd/internal/server/connections"
	"github.com/skerrydb/skerry/internal/reasons"
)

// filesEnough is the limit of open files below which the process logs a warning.
const filesEnough = 4096

// shareFiles decides how many files each part may open.
func (s *server) shareFiles() error {
	s.files = connections.Divide(connections.FilesMax(), s.settings.ConnectionsMax)
	if s.files.Files < filesEnough {
		s.log.Warn("the limit of open files is low: raise it (ulimit -n, LimitNOFILE= of systemd)", zap.Int("files", s.files.Files),
			zap.Int("enough", filesEnough), zap.Int("client_connections_max", s.files.Public))
	}
	if wanted := s.settings.ConnectionsMax; wanted > s.files.Public {
		s.log.Warn("the limit of open files is too low for -limits.max-connections: raise the file limit to twice that flag's value",
			zap.Int("files", s.files.Files),
			zap.Int("wanted", wanted), zap.Int("client_connections_max", s.files.Public))
	}
	var err error
	s.connections, err = connections.NewMetrics(s.metrics)
	return err
}

// bounded limits a listener to its port's share of the open files.
func (s *server) bounded(listener net.Listener) *connections.Listener {
	// gRPC normally sets TCP_USER_TIMEOUT to its keepalive timeout, but cannot do so on wrapped connections. So set it here, to
	// the keepalive timeouts of router.ServerOptions and router.NodeServerOptions.
	options := connections.Options{Unacked: 3 * time.Second}
	switch listener {
	case s.ports.public:
		options.Port, options.Max, options.Unacked = "grpc.address", s.files.Public, 20*time.Second
		options.Refused = func(peer net.Addr) { s.router.CountRefused(peer.String(), "", "", reasons.ErrConnectionLimit) }
	case s.ports.node:
		options.Port, options.Max = "node.address", s.files.Node
	case s.ports.admin:
		options.Port, options.Max = "admin.address", s.files.Admin
	default:
		// Idle HTTP connections are evicted sooner, because health probes must get through quickly and requests are short.
		options = connections.Options{Port: "http.address", Max: s.files.HTTP, Unacked: 20 * time.Second, IdleLeast: time.Second}
	}
	return connections.Bound(listener, options, s.log, s.connections)
}
