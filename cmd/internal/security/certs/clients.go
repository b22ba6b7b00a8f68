package certs

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// clientsMax limits the client certificates that are tracked, and clientsShown those that are reported.
	clientsMax, clientsShown = 1000, 10
	// A certificate counts as refused once it has been for refusedFrom, so that one mistaken command raises no alarm. A refusal is
	// remembered for refusedFor, which exceeds the longest pause between the attempts of a gRPC client.
	refusedFrom, refusedFor = 10 * time.Second, 3 * time.Minute
	// Certificates that live less than shortLife are renewed by a program, and connections often outlast them.
	shortLife = 7 * 24 * time.Hour
)

// clients tracks the certificates of the trusted authorities that clients are connected with, or were refused with.
type clients struct {
	mu   sync.Mutex
	seen map[clientName]*client
}

type clientName struct {
	subject             string
	notBefore, notAfter int64
}

type client struct {
	connections int
	// refusal is the reason for the refusals from first to last.
	refusal     string
	first, last time.Time
}

func (c *client) refusedLately(now time.Time) bool { return now.Sub(c.last) < refusedFor }

// update changes a certificate's record, unless there are too many.
func (t *clients) update(leaf *x509.Certificate, change func(*client)) {
	name := clientName{strings.ToValidUTF8(fmt.Sprintf("%.200s", leaf.Subject), "?"), unixNano(leaf.NotBefore), unixNano(leaf.NotAfter)}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.seen[name] == nil && len(t.seen) < clientsMax {
		t.seen[name] = &client{}
	}
	if c := t.seen[name]; c != nil {
		change(c)
	}
}

// connected counts a connection until the returned one is closed.
func (t *clients) connected(conn net.Conn, leaf *x509.Certificate) net.Conn {
	t.update(leaf, func(c *client) { c.connections++ })
	return closingConn{conn, sync.OnceFunc(func() {
		t.update(leaf, func(c *client) { c.connections = max(0, c.connections-1) })
	})}
}

type closingConn struct {
	net.Conn
	closed func()
}

func (c closingConn) Close() error {
	c.closed()
	return c.Conn.Close()
}

// noteRefusal records a failed handshake if the client showed a certificate that a trusted authority has issued. It returns a
// description of the refusal then, and otherwise "".
func (r *Reloader) noteRefusal(err error) string {
	failed, is := errors.AsType[*tls.CertificateVerificationError](err)
	if !is || len(failed.UnverifiedCertificates) == 0 {
		return ""
	}
	// The chain is checked as if it had not expired. It must be meant for clients, because anyone can get a server's certificate.
	var chain []*x509.Certificate
	for _, c := range failed.UnverifiedCertificates {
		timeless := *c
		timeless.NotBefore = time.Time{}
		timeless.NotAfter = r.now().Add(time.Hour)
		chain = append(chain, &timeless)
	}
	shown := &material{leaf: chain[0], intermediates: chain[1:]}
	if _, err := shown.verify(r.current.Load().authorities, x509.ExtKeyUsageClientAuth, r.now()); err != nil {
		return ""
	}
	now, refusal := time.Now(), strings.ToValidUTF8(fmt.Sprintf("%.300s", explain(failed.Err, r.now())), "?")
	r.clients.update(failed.UnverifiedCertificates[0], func(c *client) {
		if !c.refusedLately(now) {
			c.first = now
		}
		c.last = now
		c.refusal = refusal
	})
	return refusal
}

// Clients returns the client certificates that are being refused, and then those of open connections that are due for renewal.
func (r *Reloader) Clients() (found []*nodev1.ClientCertificate) {
	now := time.Now()
	r.clients.mu.Lock()
	defer r.clients.mu.Unlock()
	maps.DeleteFunc(r.clients.seen, func(_ clientName, c *client) bool { return c.connections == 0 && !c.refusedLately(now) })
	for name, c := range r.clients.seen {
		due := (&nodev1.CertificateReport{NotBefore: name.notBefore, NotAfter: name.notAfter}).RenewBy() <= r.now().UnixNano()
		switch {
		case c.refusedLately(now) && c.last.Sub(c.first) >= refusedFrom:
			found = append(found, &nodev1.ClientCertificate{Subject: name.subject, NotAfter: name.notAfter, Refusal: c.refusal})
		case c.connections > 0 && due && time.Duration(name.notAfter-name.notBefore) >= shortLife:
			found = append(found, &nodev1.ClientCertificate{Subject: name.subject, NotAfter: name.notAfter})
		}
	}
	slices.SortFunc(found, func(a, b *nodev1.ClientCertificate) int {
		return cmp.Or(cmp.Compare(b.Refusal, a.Refusal), cmp.Compare(a.NotAfter, b.NotAfter), cmp.Compare(a.Subject, b.Subject))
	})
	return found[:min(len(found), clientsShown)]
}

// showClients updates the metric of client certificates.
func (r *Reloader) showClients() {
	r.clientProblems.Reset()
	for _, c := range r.Clients() {
		problem := "expiring"
		if c.Refusal != "" {
			problem = "refused"
		}
		r.clientProblems.WithLabelValues(c.Subject, problem).Set(1)
	}
}
