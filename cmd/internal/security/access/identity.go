package access

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
)

// How is the method by which a caller was identified.
type How string

// These are the authentication methods.
const (
	// ByToken means that the caller sent a bearer token that is in the access file.
	ByToken How = "token"
	// ByCertificate means that the caller presented a verified client certificate.
	ByCertificate How = "certificate"
	// Anonymous means that the caller presented no credentials.
	Anonymous How = "anonymous"
)

// Identity describes a caller.
type Identity struct {
	// Name is the token's name or the certificate's common name; empty if Anonymous.
	Name  string
	Roles Roles
	How   How
}

// String formats the identity for logs and error messages.
func (i Identity) String() string {
	if i.How == Anonymous || i.How == "" {
		return "an anonymous caller"
	}
	return fmt.Sprintf("%q (%s)", i.Name, i.How)
}

type identityKey struct{}

// FromContext returns the identity of the caller. It returns false if the call has not passed through a Gate.
func FromContext(ctx context.Context) (Identity, bool) {
	identity, ok := ctx.Value(identityKey{}).(Identity)
	return identity, ok
}

// Guest reports whether a caller has no credentials and may not write. If the access file lets anonymous callers write, they are
// Pyroscope's own components, and not guests.
func Guest(ctx context.Context) bool {
	identity, _ := FromContext(ctx)
	return identity.How == Anonymous && identity.Roles&Write == 0
}

func withIdentity(ctx context.Context, identity Identity) context.Context {
	return context.WithValue(ctx, identityKey{}, identity)
}

// These are the reasons for denying a call, as used in the metric's label and in Denial.Reason.
const (
	reasonNoCredentials  = "no_credentials"
	reasonMalformed      = "malformed_credentials"
	reasonUnknownToken   = "unknown_token"
	reasonNoRoles        = "no_roles"
	reasonMissingRole    = "missing_role"
	reasonUnknownMethod  = "unknown_method"
	howToAuthenticate    = "send the header 'authorization: Bearer TOKEN' with a token from the access file, or use a client certificate"
	organizationalPrefix = "skerry:"
)

var reasons = []string{reasonNoCredentials, reasonMalformed, reasonUnknownToken, reasonNoRoles, reasonMissingRole, reasonUnknownMethod}

// refusal explains why a call is denied.
type refusal struct {
	reason string
	// unauthenticated selects UNAUTHENTICATED (401), which asks for other credentials. Otherwise the caller is known but lacks a
	// role, and gets PERMISSION_DENIED (403).
	unauthenticated bool
	text            string
}

// identify authenticates a caller from its authorization headers and its TLS state, which may be nil. An invalid token is an
// error even if the certificate is valid, so that the caller learns that the token does not work.
func (p *policy) identify(authorization []string, state *tls.ConnectionState) (Identity, *refusal) {
	if len(authorization) > 0 {
		return p.byToken(authorization)
	}
	if state != nil && len(state.VerifiedChains) > 0 {
		return p.byCertificate(state.VerifiedChains[0][0]), nil
	}
	return Identity{Roles: p.anonymous, How: Anonymous}, nil
}

func (p *policy) byToken(authorization []string) (Identity, *refusal) {
	malformed := func(text string) (Identity, *refusal) {
		return Identity{How: Anonymous}, &refusal{reasonMalformed, true, text}
	}
	if len(authorization) > 1 {
		return malformed("more than one authorization header: send one")
	}
	scheme, token, found := strings.Cut(authorization[0], " ")
	if !found || !strings.EqualFold(scheme, "bearer") || token == "" {
		return malformed("the authorization header does not have the form Bearer TOKEN")
	}
	if len(token) > tokenBytesMax {
		return malformed(fmt.Sprintf("the token has more than %d bytes: it is not a Skerry token", tokenBytesMax))
	}
	holder, ok := p.holder(token)
	if !ok {
		return Identity{How: Anonymous}, &refusal{reasonUnknownToken, true,
			"the token is not known: add its SHA-256 to the access file, or use a token listed in that file"}
	}
	return Identity{holder.name, holder.roles, ByToken}, nil
}

func (p *policy) byCertificate(leaf *x509.Certificate) Identity {
	name := leaf.Subject.CommonName
	if roles, ok := p.certificates[name]; ok {
		return Identity{name, roles, ByCertificate}
	}
	identity := Identity{Name: certificateName(leaf), How: ByCertificate}
	for _, unit := range leaf.Subject.OrganizationalUnit {
		if roleName, ours := strings.CutPrefix(unit, organizationalPrefix); ours {
			role, _ := parseRole(roleName) // an unknown role name grants nothing
			identity.Roles |= role
		}
	}
	return identity
}

// certificateName returns a certificate's common name or, if that is not a valid printable name, its serial number.
func certificateName(leaf *x509.Certificate) string {
	if checkName(leaf.Subject.CommonName) != nil {
		return fmt.Sprintf("serial %.40x", leaf.SerialNumber)
	}
	return leaf.Subject.CommonName
}

// permit returns nil if the caller has the role, and a refusal otherwise. The last parameter names the method or path, for the error text.
func permit(identity Identity, role Roles, what string) *refusal {
	switch {
	case role == Open || identity.Roles.allow(role):
		return nil
	case identity.How == Anonymous:
		return &refusal{reasonNoCredentials, true, fmt.Sprintf("%s requires the role %s: %s", what, role, howToAuthenticate)}
	case identity.Roles == 0:
		return &refusal{reasonNoRoles, false, fmt.Sprintf("%s has no role, but %s requires %s: %s", identity, what, role, howToPermit(identity, role))}
	default:
		return &refusal{reasonMissingRole, false,
			fmt.Sprintf("%s has the roles %s, but %s requires %s: %s", identity, identity.Roles, what, role, howToPermit(identity, role))}
	}
}

func howToPermit(identity Identity, role Roles) string {
	if identity.How == ByCertificate {
		return fmt.Sprintf("list the caller in the access file's certificates section, or issue a certificate with the organizational unit %s%s",
			organizationalPrefix, role)
	}
	return "grant the role to this caller in the access file, or use other credentials"
}

// CheckNode returns an error unless a certificate has the node role. Unlike CheckPeer, it does not count a failure in the metric.
func (g *Gate) CheckNode(leaf *x509.Certificate) error {
	if refused := permit(g.policy.Load().byCertificate(leaf), Node, "a call to a node"); refused != nil {
		return errors.New(refused.text)
	}
	return nil
}

// CheckPeer returns an error unless a verified certificate has the node role. It is for connections that do not use gRPC, such as
// Raft's.
func (g *Gate) CheckPeer(leaf *x509.Certificate) error {
	if g == nil {
		return nil
	}
	if refused := permit(g.policy.Load().byCertificate(leaf), Node, "Raft"); refused != nil {
		g.denied.WithLabelValues(refused.reason).Inc()
		return errors.New(refused.text)
	}
	return nil
}
