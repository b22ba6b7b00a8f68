package certs

import (
	"cmp"
	"crypto/tls"
	"errors"
	"log"
	"net"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc/credentials"

	"github.com/skerrydb/skerry/internal/collectors"
	"github.com/skerrydb/skerry/internal/sampled"
)

// handshakeReasons classifies failed handshakes by their error text, which is all that net/http provides. The first match wins.
// Errors without a match are ignored: they come from callers that disconnected or sent nothing, such as port probes.
var handshakeReasons = []struct{ text, reason string }{
	{"client didn't provide a certificate", "no_certificate"},
	{"x509: ", "bad_certificate"},
	{"remote error: ", "refused_by_caller"},
	{"does not look like a TLS handshake", "not_tls"},
	{"HTTP request to an HTTPS server", "not_tls"},
	{"tls: ", "other"},
}

// handshakeLinesMax is how many failed handshakes are logged per minute for each reason. The metric counts every failure.
const handshakeLinesMax = 3

// handshakes reports the failed handshakes of the gRPC and HTTP ports. Raft's transport reports its own.
type handshakes struct {
	log      *zap.Logger
	failures *prometheus.CounterVec
}

func newHandshakes(logger *zap.Logger, set *collectors.Set) handshakes {
	h := handshakes{
		log: sampled.Log(logger, handshakeLinesMax, time.Minute),
		failures: set.CounterVec("skerry_tls_handshake_failures_total",
			"Connections to the gRPC and HTTP ports whose TLS handshake failed, by reason. The log names the callers whose handshakes failed.",
			"reason"),
	}
	for _, known := range handshakeReasons {
		h.failures.WithLabelValues(known.reason)
	}
	return h
}

// failed counts and logs a failed handshake. It returns false for one that is ignored.
func (h handshakes) failed(peer, message string) bool {
	for _, known := range handshakeReasons {
		if strings.Contains(message, known.text) {
			h.failures.WithLabelValues(known.reason).Inc()
			// The log's rate limit applies to each message text separately. The reason is part of the text, so a flood of failures
			// with one reason does not hide other reasons. The error is truncated, because the remote client controls parts of it.
			h.log.Warn("TLS handshake failed: "+known.reason, zap.String("peer", peer), zap.String("error", message[:min(len(message), 500)]))
			return true
		}
	}
	return false
}

// reportingCredentials reports failed handshakes, which gRPC drops silently.
type reportingCredentials struct {
	credentials.TransportCredentials
	reloader *Reloader
	refused  func(Refusal)
}

func (c reportingCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := c.TransportCredentials.ServerHandshake(raw)
	failed := err != nil && c.reloader.handshakes.failed(raw.RemoteAddr().String(), err.Error())
	if c.refused == nil {
		return conn, info, err
	}
	if secured, ok := info.(credentials.TLSInfo); ok && len(secured.State.VerifiedChains) > 0 {
		conn = c.reloader.clients.connected(conn, secured.State.VerifiedChains[0][0])
	} else if failed {
		reason := c.reloader.noteRefusal(err)
		refusal := Refusal{Peer: raw.RemoteAddr().String(), Reason: cmp.Or(reason, err.Error()), Trusted: reason != ""}
		if shown, ok := errors.AsType[*tls.CertificateVerificationError](err); ok && len(shown.UnverifiedCertificates) > 0 {
			refusal.Name = shown.UnverifiedCertificates[0].Subject.CommonName
		}
		c.refused(refusal)
	}
	return conn, info, err
}

func (c reportingCredentials) Clone() credentials.TransportCredentials {
	return reportingCredentials{c.TransportCredentials.Clone(), c.reloader, c.refused}
}

// HTTPErrorLog is for http.Server.ErrorLog. Without it, net/http writes every failed handshake to standard error.
func (r *Reloader) HTTPErrorLog() *log.Logger { return log.New(httpErrors{r.handshakes}, "", 0) }

type httpErrors struct{ handshakes handshakes }

func (e httpErrors) Write(line []byte) (int, error) {
	text := strings.TrimSpace(string(line))
	if rest, ok := strings.CutPrefix(text, "http: TLS handshake error from "); ok {
		peer, message, _ := strings.Cut(rest, ": ")
		e.handshakes.failed(peer, message)
	} else {
		e.handshakes.log.Warn("the HTTP server reports an error", zap.String("error", text))
	}
	return len(line), nil
}
