package certs_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/security/certs"
	"github.com/skerrydb/skerry/cmd/internal/security/certs/certstest"
)

const day = 24 * time.Hour

// clientPort is a gRPC port that tracks its clients, and whose handshakes need no network.
type clientPort struct {
	*certs.Reloader
	t       *testing.T
	ca      *certstest.CA
	refused int
}

func newClientPort(t *testing.T) *clientPort {
	p := &clientPort{t: t, ca: certstest.NewCAUntil(t, time.Now().Add(1000*day))}
	server := p.ca.Issue(t, certstest.Leaf{NotAfter: time.Now().Add(1000 * day)})
	p.Reloader = open(t, options(certstest.Write(t, t.TempDir(), server, p.ca.PEM)))
	return p
}

// connect makes a handshake with a client that shows the certificate. It returns the server's end, or nil if the client is refused.
func (p *clientPort) connect(pair certstest.Pair) net.Conn {
	credentials, err := p.GRPC(certs.Port{Refused: func(r certs.Refusal) {
		if r.Trusted {
			p.refused++
		}
	}})
	if err != nil {
		p.t.Fatal(err)
	}
	here, there := net.Pipe()
	certificate := pair.TLS(p.t)
	// The client writes through a buffer, because the server sends its refusal without reading the rest of the handshake.
	pending, buffer := io.Pipe()
	go func() {
		defer there.Close()
		defer buffer.Close()
		client := tls.Client(bufferedConn{there, buffer}, &tls.Config{
			RootCAs: p.ca.Pool(), ServerName: "localhost", NextProtos: []string{"h2"},
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &certificate, nil },
		})
		_, _ = io.Copy(io.Discard, client)
	}()
	go func() { _, _ = io.CopyBuffer(there, struct{ io.Reader }{pending}, make([]byte, 1<<16)) }()
	conn, _, _ := credentials.ServerHandshake(here)
	return conn
}

type bufferedConn struct {
	net.Conn
	buffer io.Writer
}

func (c bufferedConn) Write(data []byte) (int, error) { return c.buffer.Write(data) }

func (p *clientPort) want(want string) {
	p.t.Helper()
	var got []string
	for _, c := range p.Clients() {
		got = append(got, fmt.Sprintf("%s refused=%t", c.GetSubject(), c.GetRefusal() != ""))
	}
	if strings.Join(got, "; ") != want {
		p.t.Errorf("the clients are %q, want %q", got, want)
	}
}

// A client is reported before its certificate expires, while it is refused afterwards, and no longer once it has a new one.
func TestLifeOfAClientCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newClientPort(t)
		pair := p.ca.Issue(t, certstest.Leaf{CommonName: "frontend", NotAfter: time.Now().Add(365 * day)})
		conn := p.connect(pair)
		shortLived := p.connect(p.ca.Issue(t, certstest.Leaf{CommonName: "mesh"}))
		defer shortLived.Close()
		time.Sleep(330 * day)
		p.want("")
		time.Sleep(10 * day)
		p.want("CN=frontend refused=false")
		conn.Close()
		p.want("")

		time.Sleep(30 * day)
		p.connect(pair)
		p.want("")
		time.Sleep(2 * time.Minute)
		if p.connect(pair) != nil || p.refused != 2 {
			t.Errorf("%d refusals were counted", p.refused)
		}
		p.want("CN=frontend refused=true")
		time.Sleep(3 * time.Minute)
		p.want("")
	})
}

func TestOnlyOwnClientsRaiseAnAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, other := newClientPort(t), certstest.NewCA(t)
		expired := certstest.Leaf{CommonName: "stranger", NotAfter: time.Now().Add(-time.Minute)}
		wrongUsage := certstest.Leaf{CommonName: "server", Usages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
		older := certstest.Leaf{CommonName: "older than its CA", NotBefore: time.Now().Add(-9 * day), NotAfter: time.Now().Add(-8 * day)}
		pairs := []certstest.Pair{other.Issue(t, expired), other.Issue(t, certstest.Leaf{}), p.ca.Issue(t, wrongUsage), p.ca.Issue(t, older)}
		for range 2 {
			for _, pair := range pairs {
				p.connect(pair)
			}
			time.Sleep(time.Minute)
		}
		p.want("CN=older than its CA refused=true")
		if p.refused != 2 {
			t.Errorf("%d refusals were counted, want 2", p.refused)
		}
	})
}

func TestReportOfClientsIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newClientPort(t)
		for i := range 15 {
			leaf := certstest.Leaf{CommonName: fmt.Sprint(i), NotAfter: time.Now().Add(10 * day)}
			defer p.connect(p.ca.Issue(t, leaf)).Close()
		}
		time.Sleep(9 * day)
		if got := len(p.Clients()); got != 10 {
			t.Errorf("%d certificates are reported", got)
		}
	})
}
