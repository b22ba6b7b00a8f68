package certs

import (
	"context"
	"crypto/tls"
	"net"
	"time"
)

// Validate reads the files, and returns an error that lists all problems and how to fix them.
func (o Options) Validate() error {
	_, err := o.load(time.Now())
	return err
}

// DialContext connects and performs the TLS handshake, without ALPN. It suits http.Transport.DialTLSContext and custom protocols.
func (r *Reloader) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	return (&tls.Dialer{Config: r.Client(host)}).DialContext(ctx, network, address)
}
