package certs

import (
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

// Client returns a config for connections to one host, a name or an IP address;
// Options.ServerName takes its place if set. The certificate shown and the
// authorities trusted are those of the moment of each handshake.
func (r *Reloader) Client(host string, protocols ...string) *tls.Config {
	if r.options.ServerName != "" {
		host = r.options.ServerName
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: protocols, ServerName: host,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if shown := r.current.Load().certificate; shown != nil {
				return shown, nil
			}
			return &tls.Certificate{}, nil
		},
		// The library would check against the authorities of this moment, for as
		// long as the config is used. The check below does the same with the current.
		InsecureSkipVerify: true,
		VerifyConnection:   func(state tls.ConnectionState) error { return r.verifyServer(host, state) },
	}
}

// verifyServer does what the library does by default. The host is not taken from
// the connection: there it is missing if it is an IP address.
func (r *Reloader) verifyServer(host string, state tls.ConnectionState) error {
	if host == "" {
		return errors.New("the server's name to check is not known: set the server name")
	}
	if len(state.PeerCertificates) == 0 {
		return errors.New("the server showed no certificate")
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

// clientCredentials make a config for each handshake, so that it knows the host.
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
	return judgedConn{conn}, info, nil
}

// judgedConn is a connection on which a server may still refuse the client's certificate:
// TLS 1.3 says so with the first answer.
type judgedConn struct{ net.Conn }

var errJudged = errors.New("by the other side's clock the certificate shown to it is not valid: set that clock if it is wrong, else renew the certificate")

func (c judgedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil && strings.Contains(err.Error(), "remote error: tls: expired certificate") {
		err = fmt.Errorf("%w: %w", errJudged, err)
	}
	return n, err
}

// Write tells the refusal, too, if the server hung up before it was read.
func (c judgedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET) {
		if _, why := c.Read(make([]byte, 1)); errors.Is(why, errJudged) {
			err = why
		}
	}
	return n, err
}

func (c clientCredentials) ServerHandshake(net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.New("these are credentials of clients")
}

func (c clientCredentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "tls"}
}

func (c clientCredentials) Clone() credentials.TransportCredentials { return c }

// OverrideServerName is not offered: Options.ServerName is for that.
func (c clientCredentials) OverrideServerName(string) error {
	return errors.New("set the server name in the options of the certificates")
}

// DialContext connects and shakes hands: for http.Transport.DialTLSContext and
// for protocols of one's own, which offer none (ALPN).
func (r *Reloader) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	return (&tls.Dialer{Config: r.Client(host)}).DialContext(ctx, network, address)
}
