package certs

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"
)

// verify checks this process's certificate in the same way as a peer that trusts the given CAs. A nil pool means the system's CAs.
func (m *material) verify(authorities *x509.CertPool, usage x509.ExtKeyUsage, now time.Time) ([][]*x509.Certificate, error) {
	intermediates := x509.NewCertPool()
	for _, certificate := range m.intermediates {
		intermediates.AddCert(certificate)
	}
	return m.leaf.Verify(x509.VerifyOptions{Roots: authorities, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{usage}, CurrentTime: now})
}

// findChain returns the intermediates and the root that the certificate depends on. It ignores other CAs in the bundle, so that
// an unused root causes no expiry warning.
func (m *material) findChain(now time.Time) []*x509.Certificate {
	if m.leaf != nil {
		chains, err := m.verify(m.authorities, x509.ExtKeyUsageAny, now)
		if err == nil {
			// Cross-signed CAs give several chains. A peer needs only one, so use the chain that expires last.
			best := slices.MaxFunc(chains, func(a, b []*x509.Certificate) int { return byEnd(firstToEnd(a[1:], a[0]), firstToEnd(b[1:], b[0])) })
			return best[1:]
		}
	}
	// The certificate could not be verified: either its chain has expired, or the CA file holds only the CAs of the peers'
	// certificates.
	roots := m.issuers()
	if len(roots) == 0 {
		roots = m.bundle
	}
	if len(roots) == 0 {
		return m.intermediates
	}
	return append(slices.Clone(m.intermediates), slices.MaxFunc(roots, byEnd))
}

// issuers returns the CAs in the CA file that have signed the leaf or one of its intermediates.
func (m *material) issuers() []*x509.Certificate {
	if m.leaf == nil {
		return nil
	}
	shown := append([]*x509.Certificate{m.leaf}, m.intermediates...)
	return slices.DeleteFunc(slices.Clone(m.bundle), func(authority *x509.Certificate) bool {
		return !slices.ContainsFunc(shown, func(c *x509.Certificate) bool { return c.CheckSignatureFrom(authority) == nil })
	})
}

func byEnd(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }

// firstToEnd returns the certificate that expires first, or fallback if the list is empty.
func firstToEnd(certificates []*x509.Certificate, fallback *x509.Certificate) *x509.Certificate {
	if len(certificates) == 0 {
		return fallback
	}
	return slices.MinFunc(certificates, byEnd)
}

// Covers reports whether a client that dials a host accepts the certificate without a server name of its own.
func (r *Reloader) Covers(host string) bool { return r.current.Load().leaf.VerifyHostname(host) == nil }

// HasNames reports whether the certificate lists host names.
func (r *Reloader) HasNames() bool { return len(r.current.Load().leaf.DNSNames) > 0 }

// CheckPeers returns the reasons for which other processes of a cluster would refuse the certificate. It does not check the
// chain, because their CA files may differ from this one.
func (r *Reloader) CheckPeers() error {
	var errs []error
	file, leaf := r.options.CertFile, r.current.Load().leaf
	for _, host := range slices.Compact(slices.Clone(r.options.Hosts)) {
		if !r.Covers(host) {
			errs = append(errs, fmt.Errorf("certificate %s is not valid for %s, where peers reach this node: "+
				"issue one with that host in its subjectAltName, or advertise a host that it lists", file, host))
		}
	}
	if !usableFor(leaf, x509.ExtKeyUsageClientAuth) {
		errs = append(errs, fmt.Errorf("certificate %s cannot call peers: issue it with the extended key usage clientAuth too", file))
	}
	if r.options.CheckRole != nil {
		if err := r.options.CheckRole(leaf); err != nil {
			errs = append(errs, fmt.Errorf("peers would refuse the certificate %s: %w", file, err))
		}
	}
	return errors.Join(errs...)
}
