package server

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/security/access"
	"github.com/skerrydb/skerry/cmd/internal/security/audit"
	"github.com/skerrydb/skerry/cmd/internal/security/certs"
	"github.com/skerrydb/skerry/cmd/internal/security/certs/certstest"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// An operation's actor is the authenticated caller, whatever name the client sends. The client's name is used only for anonymous
// callers. A certificate identifies the caller even without an access file.
func TestActorOfOperations(t *testing.T) {
	ca := certstest.NewCA(t)
	leaf := certstest.Leaf{CommonName: "alice", OrganizationalUnits: []string{"skerry:operate"}}
	secure := func(s *config.Server) {
		f := certstest.Write(t, t.TempDir(), ca.Issue(t, certstest.Leaf{CommonName: "one", OrganizationalUnits: []string{"skerry:node"}}), ca.PEM)
		s.TLS = config.TLS{CertFile: f.Cert, KeyFile: f.Key, CAFile: f.CA}
	}
	for name, test := range map[string]struct {
		change func(*config.Server)
		tls    bool
		want   string
	}{
		"roles": {func(s *config.Server) {
			secure(s)
			s.AccessFile = filepath.Join(t.TempDir(), "access.yaml")
			if err := os.WriteFile(s.AccessFile, []byte("{}\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}, true, "alice"},
		"certificates": {secure, true, "alice"},
		"neither":      {func(*config.Server) {}, false, "mallory"},
	} {
		t.Run(name, func(t *testing.T) {
			settings := testSettings(t, config.CommandServe)
			test.change(&settings)
			s := startProcess(t, settings)
			transport := insecure.NewCredentials()
			if test.tls {
				transport = credentials.NewTLS(&tls.Config{RootCAs: ca.Pool(), Certificates: []tls.Certificate{ca.Issue(t, leaf).TLS(t)}})
			}
			admin := adminv1.NewAdminServiceClient(dialTest(t, s.ports.nodeAdvertised, transport))
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			state, err := admin.ClusterState(ctx, &adminv1.ClusterStateRequest{})
			if err != nil {
				t.Fatal(err)
			}
			split := &nodev1.OperateRequest{
				Actor: "mallory", RequestId: make([]byte, 16),
				Action: &nodev1.OperateRequest_Split{Split: &nodev1.SplitAction{RangeId: state.GetState().GetMap().GetRanges()[0].GetRangeId()}},
			}
			if _, err := admin.Operate(ctx, &adminv1.OperateRequest{Operation: split}); err != nil {
				t.Fatal(err)
			}
			state, err = admin.ClusterState(ctx, &adminv1.ClusterStateRequest{})
			if err != nil {
				t.Fatal(err)
			}
			if got := state.GetState().GetOperations(); len(got) != 1 || got[0].GetActor() != test.want {
				t.Errorf("operations %v, want one of %s", got, test.want)
			}
		})
	}
}

// elsewhere is a listener that claims to be reachable from other machines.
type elsewhere struct{ net.Listener }

func (elsewhere) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4zero, Port: 1} }

func TestOpenPorts(t *testing.T) {
	file := filepath.Join(t.TempDir(), "access.yaml")
	if err := os.WriteFile(file, []byte("anonymous: [read, write]"), 0o600); err != nil {
		t.Fatal(err)
	}
	anonymous, err := access.New(access.Options{File: file}, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer anonymous.Close()
	const all = "grpc.address node.address admin.address raft.address http.address"
	for name, test := range map[string]struct {
		security  security
		certified bool
		want      string
	}{
		"nothing":             {security{}, false, all},
		"TLS alone":           {security{certs: &certs.Reloader{}}, false, "grpc.address node.address admin.address http.address"},
		"client certificates": {security{certs: &certs.Reloader{}}, true, "http.address"},
		"anonymous roles":     {security{certs: &certs.Reloader{}, gate: anonymous}, false, "grpc.address http.address"},
		"roles":               {security{certs: &certs.Reloader{}, gate: &access.Gate{}}, false, ""},
	} {
		s := &server{settings: config.Default(config.CommandServe), security: test.security}
		s.settings.RaftAddress, s.settings.TLS.RequireClientCert = ":1", test.certified
		s.ports = ports{public: elsewhere{}, node: elsewhere{}, admin: elsewhere{}, http: elsewhere{}}
		if got := strings.Join(s.openPortSettings(), " "); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

// The router keeps no audit log. The node's log says who deleted which tenant.
func TestNodesAuditDeletionsOfAnyRouter(t *testing.T) {
	settings := testSettings(t, config.CommandServe)
	settings.AuditFile = filepath.Join(t.TempDir(), "audit.log")
	node := startProcess(t, settings)
	other := testSettings(t, config.CommandRouter)
	other.Join, other.AllowTenantDeletion = []string{node.ports.nodeAdvertised}, true
	router := startProcess(t, other)
	eventually(t, "the router to be ready", func() bool { return router.ready() == nil && node.ready() == nil })
	conn, err := (&client.Client{Addr: router.ports.public.Addr().String(), Timeout: time.Minute}).Dial()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	eventually(t, "the deletion", func() bool {
		_, err := metastorev1.NewTenantServiceClient(conn).DeleteTenant(t.Context(), &metastorev1.DeleteTenantRequest{TenantId: "acme"})
		return err == nil
	})
	records, err := audit.Read(settings.AuditFile, 1000)
	if err != nil || !slices.ContainsFunc(records, func(r audit.Record) bool { return r.Code == "OK" }) {
		t.Fatalf("%+v, %v", records, err)
	}
	for _, r := range records {
		if r.Actor != client.Actor()+" (not authenticated, from 127.0.0.1)" || !strings.HasPrefix(r.Action, `delete tenant "acme" in group `) {
			t.Errorf("%+v", r)
		}
	}
}

func TestCommandLineIsServedWithoutSecrets(t *testing.T) {
	settings := testSettings(t, config.CommandRouter)
	settings.Join = []string{freeAddress(t)}
	s := startProcess(t, settings)
	defer func(args []string) { os.Args = args }(os.Args)
	os.Args = []string{"skerry", "serve", "-storage.s3.secret-access-key", "hush", "-zone=a"}
	_, got := getTest(t, http.DefaultClient, "http://"+s.ports.http.Addr().String()+"/debug/pprof/cmdline")
	if want := "skerry serve -storage.s3.secret-access-key ******** -zone=a"; strings.ReplaceAll(got, "\x00", " ") != want {
		t.Errorf("got %q", got)
	}
}

// The log names each port that needs no authentication. Tokens do not secure the Raft port.
func TestOpenPortsAreTold(t *testing.T) {
	core, logs := observer.New(zap.WarnLevel)
	settings := testSettings(t, config.CommandNode)
	settings.RaftAddress = "10.0.0.1:1"
	s := newServer(settings, zap.New(core))
	s.warnOfOpenPorts()
	if got := logs.FilterField(zap.String("setting", "raft.address")).Len(); got != 1 {
		t.Errorf("%d warnings about Raft: %v", got, logs.All())
	}
	logs.TakeAll()
	s.settings.RaftAddress = "127.0.0.1:1"
	s.warnOfOpenPorts()
	s.settings = testSettings(t, config.CommandRouter)
	s.settings.RaftAddress = "10.0.0.1:1"
	s.warnOfOpenPorts()
	if got := logs.All(); len(got) != 0 {
		t.Errorf("warnings: %v", got)
	}
}
