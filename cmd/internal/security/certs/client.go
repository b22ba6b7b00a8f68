package certs

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"

	"google.golang.org/grpc/credentials"
)

// Client returns a TLS config for connections to one host, given as a name or an IP address. Options.ServerName overrides the
// host. Each handshake uses the most recently loaded certificate and CAs.
func (r *Reloader) Client(host string, protocols ...string) *tls.Config {
	host = cmp.Or(r.options.ServerName, host)
	return &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: protocols, ServerName: host,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return cmp.Or(r.current.Load().certificate, &tls.Certificate{}), nil
		},
		// crypto/tls would keep verifying against the CAs that were loaded when this config was made. VerifyConnection does the
		// same verification with the current CAs.
		InsecureSkipVerify: true,
		VerifyConnection:   func(state tls.ConnectionState) error { return r.verifyServer(host, state) },
	}
}

// verifyServer does the standard verification of a server's certificate. The host is a parameter, because the TLS connection
// state has no server name if the host is an IP address.
func (r *Reloader) verifyServer(host string, state tls.ConnectionState) error {
	if host == "" {
		return errors.New("cannot verify the server's certificate, because the expected name is unknown: set the server name")
	}
	if len(state.PeerCertificates) == 0 {
		return errors.New("the server presented no certificate")
	}
	intermediates, now := x509.NewCertPool(), r.now()
	for _, certificate := range state.PeerCertificates[1:] {
		intermediates.AddCert(certificate)
	}
	_, err := state.PeerCertificates[0].Verify(x509.VerifyOptions{
		DNSName: host, Intermediates: intermediates, Roots: r.current.Load().authorities,
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}, CurrentTime: now,
	})
	if err != nil {
		return fmt.Errorf("the server's certificate is refused: %w", explain(err, now))
	}
	return nil
}

// ClientGRPC returns credentials for gRPC connections to any host.
func (r *Reloader) ClientGRPC() credentials.TransportCredentials { return clientCredentials{r} }

// clientCredentials builds a TLS config for each handshake, so that the config knows the host.
type clientCredentials struct{ reloader *Reloader }

func (c clientCredentials) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	host, _, err := net.SplitHostPort(authority)
	if err != nil {
		host = authority
	}
	conn, info, err := credentials.NewTLS(c.reloader.Client(host)).ClientHandshake(ctx, authority, raw)
	if err != nil {
		return nil, nil, err
	}
	return certErrorConn{conn}, info, nil
}

// certErrorConn explains the error that a server sends if it considers the client's certificate expired. With TLS 1.3, that error
// arrives only with the first read after the handshake.
type certErrorConn struct{ net.Conn }

var errPeerRejectsValidity = errors.New("the peer rejects this certificate as expired or not yet valid: correct the peer's clock, or renew the certificate")

func (c certErrorConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil && strings.Contains(err.Error(), "remote error: tls: expired certificate") {
		err = fmt.Errorf("%w: %w", errPeerRejectsValidity, err)
	}
	return n, err
}

// Write reports the server's rejection of the client's certificate in place of a plain write error. That applies if the server sent
// the rejection and closed the connection before the client had read the rejection.
func (c certErrorConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET) {
		if _, why := c.Read(make([]byte, 1)); errors.Is(why, errPeerRejectsValidity) {
			err = why
		}
	}
	return n, err
}

func (c clientCredentials) ServerHandshake(net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.New("client credentials cannot be used by a server")
}

func (c clientCredentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "tls"}
}

func (c clientCredentials) Clone() credentials.TransportCredentials { return c }

// OverrideServerName is not supported. Use Options.ServerName instead.
func (c clientCredentials) OverrideServerName(string) error {
	return errors.New("overriding the server name is not supported: set Options.ServerName instead")
}
