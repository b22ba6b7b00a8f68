package reasons

import (
	"regexp"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// This file recognizes the errors of crypto/tls, of which gRPC keeps only the text.

// Handshake returns the error for a client's connection whose TLS handshake has failed.
func Handshake(cause string) error {
	name := ClientUntrusted
	if strings.Contains(cause, "does not look like a TLS") {
		name = NoTLS
	} else if strings.Contains(cause, "remote error") {
		name = ServerUntrusted
	}
	return Mark(name, status.Error(codes.Unauthenticated, "TLS handshake: "+cause))
}

// tlsFailure does not match a handshake that has timed out or lost its connection, because the peer may be down.
var tlsFailure = regexp.MustCompile(`\btls: |\bx509: |certificate is refused|rejects this certificate`)

// IsTLSFailure reports whether the error of a call says that one side has refused the TLS handshake. The peer is then running.
func IsTLSFailure(text string) bool { return tlsFailure.MatchString(text) }
