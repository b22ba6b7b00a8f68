package certs

import (
	"crypto/x509"
	"slices"
	"time"
)

// verify checks the certificate in the way that a peer with these authorities does; nil stands for the system's.
func (m *material) verify(authorities *x509.CertPool, usage x509.ExtKeyUsage, now time.Time) ([][]*x509.Certificate, error) {
	intermediates := x509.NewCertPool()
	for _, certificate := range m.intermediates {
		intermediates.AddCert(certificate)
	}
	return m.leaf.Verify(x509.VerifyOptions{Roots: authorities, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{usage}, CurrentTime: now})
}

// findChain returns the authorities without which connections fail: the intermediates and the root that the certificate
// depends on. Other authorities of a bundle do not count, so that a root that is no longer used raises no warning.
func (m *material) findChain(now time.Time) []*x509.Certificate {
	if m.leaf != nil {
		chains, err := m.verify(m.authorities, x509.ExtKeyUsageAny, now)
		if err == nil {
			// With cross-signed authorities there are several chains, and one is enough for a peer.
			best := slices.MaxFunc(chains, func(a, b []*x509.Certificate) int { return byEnd(firstToEnd(a[1:], a[0]), firstToEnd(b[1:], b[0])) })
			return best[1:]
		}
	}
	// The chain has expired, or the CA file is only for the certificates of others.
	roots := m.issuers()
	if len(roots) == 0 {
		roots = m.bundle
	}
	if len(roots) == 0 {
		return m.intermediates
	}
	return append(slices.Clone(m.intermediates), slices.MaxFunc(roots, byEnd))
}

// issuers returns the authorities of the CA file that have signed a certificate of the certificate's file.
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

// firstToEnd returns the certificate that ends first, or the fallback if there are none.
func firstToEnd(certificates []*x509.Certificate, fallback *x509.Certificate) *x509.Certificate {
	if len(certificates) == 0 {
		return fallback
	}
	return slices.MinFunc(certificates, byEnd)
}
