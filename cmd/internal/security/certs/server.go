package certs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc/credentials"
)

// ClientCert says whether a port requires client certificates.
type ClientCert int

const (
	// AsConfigured follows Options.RequireClientCert.
	AsConfigured ClientCert = iota
	// IfGiven also accepts clients without a certificate. It is for ports that a kubelet or a metrics scraper calls.
	IfGiven
	// Required rejects clients without a certificate, regardless of the options. It is for Raft connections between nodes.
	Required
)

// Port holds the TLS settings that differ between ports. The zero value suits the gRPC API.
type Port struct {
	ClientCert ClientCert
	// Protocols lists the ALPN protocols: "h2" and "http/1.1" for HTTP, and none for Raft. gRPC adds its own.
	Protocols []string
	// Peer, if not nil, is called with each verified client certificate, and rejects the connection by returning an error. It is
	// not called for clients without a certificate. It may be called concurrently.
	Peer func(*x509.Certificate) error
	// Refused, if not nil, makes a gRPC port track its clients' certificates; see Reloader.Clients. It is called for each
	// failed handshake.
	Refused func(Refusal)
}

// Refusal describes a failed handshake.
type Refusal struct {
	// Name is what the client's certificate claims, if it has shown one.
	Peer, Name, Reason string
	// Trusted is set if a trusted authority has issued that certificate.
	Trusted bool
}

// Server returns a TLS config for a listener. Each handshake uses the most recently loaded certificate and CAs. Server fails if
// there is no certificate that is valid for server authentication.
func (r *Reloader) Server(port Port) (*tls.Config, error) {
	now := r.current.Load()
	switch {
	case now.certificate == nil:
		return nil, errors.New("a TLS port needs a certificate: specify a certificate file and a key file")
	case !usableFor(now.leaf, x509.ExtKeyUsageServerAuth):
		return nil, fmt.Errorf("certificate %s is not for servers: issue it with the extended key usage serverAuth", r.options.CertFile)
	case port.ClientCert == Required && now.authorities == nil:
		return nil, errors.New("the port requires client certificates but no CA is configured to verify them: specify the CA file")
	}
	base := r.serverNow(port)
	base.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		r.called.note(hello, r.current.Load().leaf)
		return r.serverNow(port), nil
	}
	return base, nil
}

// GRPC returns credentials for a gRPC server. They log and count failed handshakes.
func (r *Reloader) GRPC(port Port) (credentials.TransportCredentials, error) {
	config, err := r.Server(port)
	if err != nil {
		return nil, err
	}
	return reportingCredentials{credentials.NewTLS(config), r, port.Refused}, nil
}

func (r *Reloader) serverNow(port Port) *tls.Config {
	now := r.current.Load()
	config := &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: port.Protocols, Time: r.now,
		Certificates: []tls.Certificate{*now.certificate},
		// Disable session resumption: a resumed session would keep a client's identity even after the trusted CAs change. Full
		// handshakes cost little, because connections are few and long-lived.
		SessionTicketsDisabled: true,
	}
	if now.authorities != nil {
		config.ClientCAs = now.authorities
		config.ClientAuth = tls.VerifyClientCertIfGiven
		if port.ClientCert == Required || port.ClientCert == AsConfigured && r.options.RequireClientCert {
			config.ClientAuth = tls.RequireAndVerifyClientCert
		}
	}
	if port.Peer != nil {
		config.VerifyConnection = func(state tls.ConnectionState) error {
			if len(state.VerifiedChains) == 0 {
				return nil // the client sent no certificate, which config.ClientAuth has allowed
			}
			return port.Peer(state.VerifiedChains[0][0])
		}
	}
	return config
}

// usableFor reports whether a certificate allows the given usage. A certificate without extended key usages allows all.
func usableFor(leaf *x509.Certificate, usage x509.ExtKeyUsage) bool {
	return len(leaf.ExtKeyUsage) == 0 && len(leaf.UnknownExtKeyUsage) == 0 ||
		slices.Contains(leaf.ExtKeyUsage, usage) || slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageAny)
}
