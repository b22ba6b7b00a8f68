package server

import (
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/security/certs/certstest"
)

func TestCheckOfCertificate(t *testing.T) {
	ca, roles := certstest.NewCA(t), filepath.Join(t.TempDir(), "access.yaml")
	if err := os.WriteFile(roles, []byte("certificates: [{name: node, roles: [node]}]\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	others := certstest.Leaf{IPs: []net.IP{net.IPv4(127, 0, 0, 2)}}
	wildcard := certstest.Leaf{DNSNames: []string{"*.skerry.example"}}
	advertise := func(node, raft string) func(*config.Server) {
		return func(s *config.Server) { s.NodeAdvertiseAddress, s.RaftAdvertiseAddress = node+":1", raft+":2" }
	}
	withRoles := func(s *config.Server) { s.AccessFile = roles }
	router := func(s *config.Server) { s.Command, s.GRPCAddress = config.CommandRouter, "127.0.0.1:0" }
	for name, c := range map[string]struct {
		leaf            certstest.Leaf
		change          func(*config.Server)
		refusal, warned string
	}{
		"its own":           {},
		"of other nodes":    {leaf: others, refusal: "not valid for 127.0.0.1, where peers", warned: "dial http.address"},
		"another Raft host": {change: advertise("localhost", "raft.example"), refusal: "not valid for raft.example"},
		"another API host":  {change: advertise("api.example", "localhost"), refusal: "not valid for api.example"},
		"only for servers":  {leaf: certstest.Leaf{Usages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}, refusal: "clientAuth"},
		"without the role":  {change: withRoles, refusal: "peers would refuse"},
		"with the role":     {leaf: certstest.Leaf{CommonName: "node"}, change: withRoles},
		// The listen addresses are not in the certificate, as in a pod or behind a proxy.
		"a wildcard":          {leaf: wildcard, change: advertise("a.skerry.example", "A.skerry.example.")},
		"a too deep wildcard": {leaf: wildcard, change: advertise("a.b.skerry.example", "a.skerry.example"), refusal: "a.b.skerry"},
		"alone":               {leaf: wildcard, change: func(s *config.Server) { s.Join = nil }, warned: "works only without peers"},
		// Clients reach it through a balancer, or with a server name.
		"a router with a name":   {leaf: wildcard, change: router},
		"a router with other IP": {leaf: others, change: router, warned: "dial grpc.address"},
	} {
		settings := testSettings(t, config.CommandNode)
		files := certstest.Write(t, t.TempDir(), ca.Issue(t, c.leaf), ca.PEM)
		settings.Join, settings.TLS = []string{freeAddress(t)}, config.TLS{CertFile: files.Cert, KeyFile: files.Key, CAFile: files.CA}
		settings.RaftAddress = "127.0.0.1:22899" // The check does not open this port.
		if c.change != nil {
			c.change(&settings)
		}
		warnings, err := Check(settings)
		if (err != nil) != (c.refusal != "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%s: got %v, want %q", name, err, c.refusal)
		}
		if (len(warnings) > 0) != (c.warned != "") || !strings.Contains(fmt.Sprint(warnings), c.warned) {
			t.Errorf("%s: warned of %q, want %q", name, warnings, c.warned)
		}
	}
}
