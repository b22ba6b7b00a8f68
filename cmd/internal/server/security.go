package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"path"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/security/access"
	"github.com/skerrydb/skerry/cmd/internal/security/audit"
	"github.com/skerrydb/skerry/cmd/internal/security/certs"
	"github.com/skerrydb/skerry/internal/reasons"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/transport"
)

// security holds the process's TLS certificates, access control and audit log.
type security struct {
	certs *certs.Reloader // nil without TLS
	gate  *access.Gate    // nil allows all calls
	audit *audit.Log
}

func (s *server) openSecurity() (security, error) {
	settings, log, metrics := s.settings, s.log, s.metrics
	var opened security
	var err error
	if opened.audit, err = audit.Open(audit.Options{Path: settings.AuditFile, History: s.recordAction}, log.Named("audit"), metrics); err != nil {
		return opened, err
	}
	if settings.AccessFile != "" {
		opened.gate, err = access.New(access.Options{File: settings.AccessFile, Denied: s.counted(opened.audit.Denied)}, log.Named("access"), metrics)
		if err != nil {
			return opened, err
		}
	}
	if settings.TLS.Enabled() {
		opened.certs, err = certs.Open(opened.certificateOptions(settings), log.Named("tls"), metrics)
	}
	return opened, err
}

// certificateOptions returns the TLS options, including the hosts and the role that peers expect in this process's certificate.
func (s security) certificateOptions(settings config.Server) certs.Options {
	options := certs.Options{
		CertFile: settings.TLS.CertFile, KeyFile: settings.TLS.KeyFile, CAFile: settings.TLS.CAFile, RequireClientCert: settings.TLS.RequireClientCert,
	}
	if settings.HasNode() {
		for _, address := range []string{cmp.Or(settings.NodeAdvertiseAddress, settings.NodeAddress), settings.RaftAdvertised()} {
			host, _, _ := net.SplitHostPort(address)
			options.Hosts = append(options.Hosts, host)
		}
	}
	// The certificate needs the node role, unless this process is only a router and has a token. A node always needs that role in
	// its certificate, because Raft uses no tokens.
	if s.gate != nil && (settings.HasNode() || settings.TokenFile == "") {
		options.CheckRole = s.gate.CheckNode
	}
	return options
}

// counted wraps a denial callback so that it also counts the denied calls to Pyroscope's metastore API. The router's own metrics
// miss these calls, because they never reach the router.
func (s *server) counted(denied func(access.Denial)) func(access.Denial) {
	calls := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "skerry_server_denied_calls_total", Help: "Calls from Pyroscope's components that were denied by access control. The log names the caller.",
	}, []string{"call"})
	s.metrics.MustRegister(calls)
	return func(denial access.Denial) {
		if role, known := access.MethodRole(denial.Method); known && strings.HasPrefix(denial.Method, "/metastore.v1.") {
			calls.WithLabelValues(path.Base(denial.Method)).Inc()
			// The gRPC ports are served only once the router exists.
			s.router.CountRefused(denial.Peer, denial.Identity.Name, denial.Method, status.Errorf(codes.PermissionDenied,
				"%s needs the role %s (%s)", path.Base(denial.Method), role, denial.Reason))
		}
		denied(denial)
	}
}

// countRefusal counts a failed handshake. A client with a trusted authority's certificate is never a stranger.
func (s *server) countRefusal(r certs.Refusal) {
	method := ""
	if r.Trusted {
		method = "TLS handshake"
	}
	s.router.CountRefused(r.Peer, r.Name, method, reasons.Handshake(r.Reason))
}

// certificates returns a function that reports the validity of the certificates in use, or nil without TLS.
func (s security) certificates() func() []*nodev1.CertificateReport {
	if s.certs == nil {
		return nil
	}
	return s.certs.Report
}

// dialOptions returns the credentials for calls to nodes.
func (s security) dialOptions(settings config.Server) ([]grpc.DialOption, error) {
	client := access.Client{TokenFile: settings.TokenFile}
	if s.certs != nil {
		client.TLS = s.certs.ClientGRPC()
	}
	return client.DialOptions()
}

// serverOptions returns the options for TLS, access control and auditing on a gRPC port. They must come before other interceptors, so
// that unauthorized calls never enter a queue.
func (s security) serverOptions(port certs.Port) ([]grpc.ServerOption, error) {
	var options []grpc.ServerOption
	if s.gate != nil || s.certs != nil {
		options = s.gate.ServerOptions() // even without roles, this identifies callers by their certificates
	}
	options = append(options, s.audit.ServerOptions()...)
	options = append(options, grpc.ChainUnaryInterceptor(signed))
	if s.certs == nil {
		return options, nil
	}
	transport, err := s.certs.GRPC(port)
	if err != nil {
		return nil, err
	}
	return append(options, grpc.Creds(transport)), nil
}

// signed is an interceptor that sets an operation's actor to the caller's authenticated name. The actor is the name that is stored
// with the operation. The audit interceptor runs earlier, so it records both the name that the caller claimed and the authenticated
// name. Node API calls are not changed, because the router has already set their actor.
func signed(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	identity, _ := access.FromContext(ctx)
	if operate, ok := request.(*adminv1.OperateRequest); ok && operate.GetOperation() != nil && identity.Name != "" {
		operate.Operation.Actor = identity.Name
	}
	return handler(ctx, request)
}

// httpListener adds TLS to the HTTP port. Client certificates are optional, so that probes and scrapers need none.
func (s security) httpListener(plain net.Listener) (net.Listener, error) {
	if s.certs == nil {
		return plain, nil
	}
	secured, err := s.certs.Server(certs.Port{ClientCert: certs.IfGiven, Protocols: []string{"http/1.1"}})
	if err != nil {
		return nil, err
	}
	return tls.NewListener(plain, secured), nil
}

// httpScheme returns the URL scheme of the HTTP port.
func (s security) httpScheme() string {
	if s.certs == nil {
		return "http"
	}
	return "https"
}

// rolesEnabled reports whether an access file is in use.
func (s security) rolesEnabled() bool { return s.gate != nil }

// raftTransport returns the Raft transport. With TLS, every peer must present a node's certificate.
func (s security) raftTransport(settings config.Server, connectionsMax int, log *zap.Logger, metrics prometheus.Registerer) (*transport.Factory, error) {
	options := transport.Options{ListenAddress: settings.RaftAddress, ConnectionsMax: connectionsMax}
	if ip, ok := netip.AddrFromSlice(settings.LocalAddress()); ok {
		options.LocalIP = ip.Unmap()
	}
	if s.certs != nil {
		port := certs.Port{ClientCert: certs.Required, Peer: s.gate.CheckPeer} // a nil gate requires no role
		var err error
		if options.ServerTLS, err = s.certs.Server(port); err != nil {
			return nil, err
		}
		options.ClientTLSFor = func(host string) *tls.Config { return s.certs.Client(host) }
	}
	return transport.NewFactory(options, log.Named("raft"), metrics)
}

func (s security) close() {
	s.gate.Close()
	// Ignoring the error loses nothing, because the audit file is synced after every line.
	_ = s.audit.Close()
	if s.certs != nil {
		s.certs.Close()
	}
}

// requiresAuthentication reports whether callers of the gRPC ports must authenticate. TLS without client certificates does not require that.
func (s security) requiresAuthentication(settings config.Server) bool {
	return s.gate != nil || s.certs != nil && settings.TLS.RequireClientCert
}
