package certs

import (
	"crypto/x509"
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
