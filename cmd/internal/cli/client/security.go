package client

import (
	"flag"
	"fmt"
	"strings"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/security/access"
	"github.com/skerrydb/skerry/cmd/internal/security/audit"
	"github.com/skerrydb/skerry/cmd/internal/security/certs"
	"github.com/skerrydb/skerry/internal/shell"
)

// Security holds the flags for TLS and for the caller's credentials.
type Security struct {
	Certs         certs.Options
	tokenFile     string
	insecureToken bool
	plaintext     bool
	reason        string
}

// Declare declares the flags.
func (s *Security) Declare(set *flag.FlagSet) {
	set.StringVar(&s.Certs.CAFile, "tls-ca", "", "`FILE` use TLS, and verify servers with the CAs in this PEM file; or set SKERRY_TLS_CA")
	set.StringVar(&s.Certs.CertFile, "tls-cert", "", "`FILE` use TLS, and present this PEM client certificate; or set SKERRY_TLS_CERT")
	set.StringVar(&s.Certs.KeyFile, "tls-key", "", "`FILE` PEM key of the certificate; or set SKERRY_TLS_KEY")
	set.StringVar(&s.Certs.ServerName, "tls-server-name", "",
		"`NAME` use TLS, and verify the server's certificate for this name instead of the host in -addr; or set SKERRY_TLS_SERVER_NAME")
	set.StringVar(&s.tokenFile, "token-file", "", "`FILE` file with the caller's bearer token; or set SKERRY_TOKEN_FILE")
	set.BoolVar(&s.insecureToken, "insecure-token", false, "allow sending the token to other machines without TLS")
}

// DeclarePlaintext declares -plaintext, for a command that calls one cluster.
func (s *Security) DeclarePlaintext(set *flag.FlagSet) {
	set.BoolVar(&s.plaintext, "plaintext", false, "call without TLS and without a token, whatever the environment and the other flags say")
}

// Given returns the security flags that the user has set, quoted so that a message can include them in a suggested command line.
func (s *Security) Given() string {
	if s.plaintext {
		return " -plaintext"
	}
	var out strings.Builder
	for _, f := range [][2]string{
		{"tls-ca", s.Certs.CAFile}, {"tls-cert", s.Certs.CertFile}, {"tls-key", s.Certs.KeyFile},
		{"tls-server-name", s.Certs.ServerName}, {"token-file", s.tokenFile},
	} {
		if f[1] != "" {
			out.WriteString(" -" + f[0] + " " + shell.Quote(f[1]))
		}
	}
	return out.String()
}

// DialOptions returns the gRPC options that the flags call for.
func (s *Security) DialOptions() ([]grpc.DialOption, error) {
	if s.plaintext {
		s = &Security{reason: s.reason}
	}
	client := access.Client{TokenFile: s.tokenFile, SendTokenInPlaintext: s.insecureToken}
	if s.Certs.Enabled() || s.Certs.ServerName != "" {
		options := s.Certs
		options.ReloadInterval = -1 // commands are short-lived, so certificates need no reloading
		files, err := certs.Open(options, nil, nil)
		if err != nil {
			return nil, fmt.Errorf("-tls-ca, -tls-cert, -tls-key: %w", err)
		}
		client.TLS = files.ClientGRPC()
	}
	options, err := client.DialOptions()
	if err != nil {
		return nil, fmt.Errorf("-token-file: %w", err)
	}
	return append(options, grpc.WithChainUnaryInterceptor(audit.ActingFor(Actor(), s.reason))), nil
}
