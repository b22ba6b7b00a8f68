package certs_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/skerrydb/skerry/cmd/internal/security/certs"
	"github.com/skerrydb/skerry/cmd/internal/security/certs/certstest"
)

// withChain issues a certificate, followed in its file by the intermediate that signed it.
func withChain(t *testing.T, intermediate *certstest.CA, leaf certstest.Leaf) certstest.Pair {
	pair := intermediate.Issue(t, leaf)
	pair.Cert = slices.Concat(pair.Cert, intermediate.PEM)
	return pair
}

func TestEndsOfAuthoritiesAreReported(t *testing.T) {
	soon := time.Now().Add(3 * time.Hour)
	root, oldRoot, endedRoot := certstest.NewCA(t), certstest.NewCAUntil(t, soon), certstest.NewCAUntil(t, time.Now().Add(-time.Hour))
	lasting := time.Now().Add(24 * time.Hour)
	endless := certstest.Leaf{NotAfter: time.Date(9999, time.December, 31, 23, 59, 59, 0, time.UTC)}
	for name, test := range map[string]struct {
		pair certstest.Pair
		ca   []byte
		// authority is the CA that is due for renewal, and file is the suffix of its file name. Both are empty if none is due.
		authority, file string
	}{
		"an intermediate":         {withChain(t, root.Intermediate(t, soon), certstest.Leaf{}), root.PEM, "CN=test intermediate", "tls.crt"},
		"the root of a chain":     {withChain(t, oldRoot.Intermediate(t, lasting), certstest.Leaf{}), oldRoot.PEM, "CN=test authority", "ca.crt"},
		"an old root in use":      {oldRoot.Issue(t, certstest.Leaf{}), slices.Concat(oldRoot.PEM, root.PEM), "CN=test authority", "ca.crt"},
		"an expired root in use":  {endedRoot.Issue(t, certstest.Leaf{}), slices.Concat(endedRoot.PEM, root.PEM), "CN=test authority", "ca.crt"},
		"an old root out of use":  {root.Issue(t, certstest.Leaf{}), slices.Concat(oldRoot.PEM, root.PEM), "", ""},
		"a CA only for callers":   {withChain(t, certstest.NewCA(t).Intermediate(t, soon), certstest.Leaf{}), root.PEM, "CN=test intermediate", "tls.crt"},
		"an endless certificate":  {root.Issue(t, endless), root.PEM, "", ""},
		"an expired intermediate": {withChain(t, root.Intermediate(t, time.Now().Add(-time.Hour)), certstest.Leaf{}), root.PEM, "CN=test intermediate", "tls.crt"},
	} {
		t.Run(name, func(t *testing.T) {
			core, logs := observer.New(zapcore.WarnLevel)
			registry := prometheus.NewRegistry()
			r, err := certs.Open(options(certstest.Write(t, t.TempDir(), test.pair, test.ca)), zap.New(core), registry)
			wantOK(t, err)
			defer r.Close()
			due := 0
			for _, report := range r.Report() {
				if report.RenewBy() > time.Now().UnixNano() {
					continue
				}
				due++
				if test.file == "" || report.GetAuthority() != test.authority || !strings.HasSuffix(report.GetFile(), test.file) {
					t.Errorf("due: %v", report)
				}
				if got := gauge(t, registry, "skerry_tls_ca_expiry_seconds"); got != float64(report.GetNotAfter()/1e9) {
					t.Errorf("the metric is %v, the report %v", got, report)
				}
			}
			if warned := logs.FilterMessageSnippet("expires soon").Len(); warned != due || (due == 1) != (test.file != "") {
				t.Errorf("%d are due, %d warnings: %v", due, warned, r.Report())
			}
		})
	}
}

func TestReloadKeepsWhatPeersAccept(t *testing.T) {
	root, stranger := certstest.NewCA(t), certstest.NewCA(t)
	intermediate := root.Intermediate(t, time.Now().Add(24*time.Hour))
	leaf := func(name string, hosts ...string) certstest.Leaf {
		issued := certstest.Leaf{CommonName: name}
		for _, host := range hosts {
			if ip := net.ParseIP(host); ip != nil {
				issued.IPs = append(issued.IPs, ip)
			} else {
				issued.DNSNames = append(issued.DNSNames, host)
			}
		}
		return issued
	}
	// The process advertises the first name. Callers use the second name and the IP address. The last name is unused.
	first := leaf("first", "advertised", "service", "127.0.0.1", "unused")
	second := leaf("second", "advertised", "service", "127.0.0.1")
	serverOnly := second
	serverOnly.Usages = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	damaged := root.Issue(t, second)
	damaged.Cert = append(damaged.Cert, "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"...)
	for name, test := range map[string]struct {
		pair    certstest.Pair
		ca      []byte
		refusal string
	}{
		"a complete chain":        {withChain(t, intermediate, second), nil, ""},
		"no intermediate":         {intermediate.Issue(t, second), nil, "unknown authority"},
		"an expired intermediate": {withChain(t, root.Intermediate(t, time.Now().Add(-time.Hour)), second), nil, "expired"},
		"a damaged intermediate":  {damaged, nil, "entry 2"},
		"another authority":       {stranger.Issue(t, second), nil, "unknown authority"},
		"its root removed":        {certstest.Pair{}, stranger.PEM, "unknown authority"},
		"only for servers":        {root.Issue(t, serverOnly), nil, "clientAuth"},
		"no advertised name":      {root.Issue(t, leaf("second", "service", "127.0.0.1")), nil, "not valid for advertised"},
		"no called name":          {root.Issue(t, leaf("second", "advertised", "127.0.0.1")), nil, "not valid for service"},
		"no called address":       {root.Issue(t, leaf("second", "advertised", "service")), nil, "not valid for 127.0.0.1"},
		"no role":                 {root.Issue(t, leaf("reader", "advertised", "service", "127.0.0.1")), nil, "no node"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			o := options(certstest.Write(t, dir, root.Issue(t, first), root.PEM))
			o.Hosts = []string{"advertised"}
			o.CheckRole = func(c *x509.Certificate) error {
				if c.Subject.CommonName == "reader" {
					return errors.New("no node")
				}
				return nil
			}
			r := open(t, o)
			address, callers := serve(t, r, certs.Port{})
			peersConnect := func() {
				t.Helper()
				wantOK(t, call(t, credentials.NewTLS(&tls.Config{RootCAs: root.Pool(), ServerName: "service"}), address))
				wantOK(t, call(t, r.ClientGRPC(), address))
			}
			peersConnect()
			certstest.Write(t, dir, test.pair, test.ca)
			err := r.Reload()
			if (err == nil) != (test.refusal == "") || !strings.Contains(fmt.Sprint(err), test.refusal) {
				t.Fatalf("got %v, want %q", err, test.refusal)
			}
			peersConnect()
			if replaced := callers.Load() == "second"; replaced != (err == nil) {
				t.Errorf("in use is the certificate %v", callers.Load())
			}
		})
	}
}

func TestExpiredCertificateIsAlwaysReplaced(t *testing.T) {
	ca, dir := certstest.NewCA(t), t.TempDir()
	o := options(certstest.Write(t, dir, ca.Issue(t, certstest.Leaf{}), ca.PEM))
	o.Hosts = []string{"localhost"}
	r := open(t, o)
	certstest.Write(t, dir, ca.Issue(t, certstest.Leaf{DNSNames: []string{"other"}, NotAfter: time.Now().Add(10 * time.Hour)}), nil)
	if r.Reload() == nil {
		t.Fatal("a name was dropped")
	}
	r.UseClock(func() time.Time { return time.Now().Add(2 * time.Hour) })
	wantOK(t, r.Reload())
}

func TestFailedHandshakesAreLoggedAndCounted(t *testing.T) {
	ca := certstest.NewCA(t)
	o := options(certstest.Write(t, t.TempDir(), ca.Issue(t, certstest.Leaf{}), ca.PEM))
	o.RequireClientCert = true
	core, logs := observer.New(zapcore.WarnLevel)
	registry := prometheus.NewRegistry()
	r, err := certs.Open(o, zap.New(core), registry)
	wantOK(t, err)
	defer r.Close()
	await := func(reason string, least float64) {
		t.Helper()
		for deadline := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) {
			counted := counter(t, registry, "skerry_tls_handshake_failures_total", reason)
			if counted >= least && logs.FilterMessageSnippet(reason).Len() > 0 {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("%s: %v failures, want %v; logged %v", reason, counted, least, logs.All())
			}
		}
	}
	address, _ := serve(t, r, certs.Port{})
	const flood = 20
	for range flood {
		wantRefused(t, call(t, credentials.NewTLS(&tls.Config{RootCAs: ca.Pool()}), address), "")
	}
	await("no_certificate", flood)
	if lines := logs.All(); len(lines) > 6 || !strings.HasPrefix(fmt.Sprint(lines[0].ContextMap()["peer"]), "127.0.0.1:") {
		t.Errorf("logged %v", lines)
	}
	stranger := certstest.NewCA(t)
	foreign := open(t, options(certstest.Write(t, t.TempDir(), stranger.Issue(t, certstest.Leaf{}), ca.PEM)))
	wantRefused(t, call(t, foreign.ClientGRPC(), address), "")
	await("bad_certificate", 1)
	wantRefused(t, call(t, insecure.NewCredentials(), address), "")
	await("not_tls", 1)

	config, err := r.Server(certs.Port{ClientCert: certs.IfGiven})
	wantOK(t, err)
	listener, err := tls.Listen("tcp", "127.0.0.1:0", config)
	wantOK(t, err)
	web := &http.Server{ErrorLog: r.HTTPErrorLog()}
	go web.Serve(listener)
	defer web.Close()
	plain, err := net.Dial("tcp", listener.Addr().String())
	wantOK(t, err)
	defer plain.Close()
	if tls.Client(plain, &tls.Config{RootCAs: stranger.Pool(), ServerName: "localhost"}).Handshake() == nil {
		t.Fatal("a stranger trusts the server")
	}
	await("refused_by_caller", 1)
}
