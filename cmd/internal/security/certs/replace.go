package certs

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"
)

// checkReplacement rejects new certificate files if peers would refuse them for a reason that does not apply to the current files. A
// check that the current files also fail is ignored, because keeping the current files would not help.
func (r *Reloader) checkReplacement(used, next *material, now time.Time) error {
	if used.leaf == nil || now.After(used.leaf.NotAfter) {
		return nil
	}
	file := r.options.CertFile
	for _, usage := range []struct {
		x509.ExtKeyUsage
		name string
	}{{x509.ExtKeyUsageServerAuth, "serverAuth"}, {x509.ExtKeyUsageClientAuth, "clientAuth"}} {
		if usableFor(used.leaf, usage.ExtKeyUsage) && !usableFor(next.leaf, usage.ExtKeyUsage) {
			return fmt.Errorf("the new certificate %s is not valid for %s, unlike the current one: renew it with the same extended key usages",
				file, usage.name)
		}
		_, usedErr := used.verify(used.authorities, usage.ExtKeyUsage, now)
		_, nextErr := next.verify(next.authorities, usage.ExtKeyUsage, now)
		if usedErr == nil && nextErr != nil {
			return fmt.Errorf("peers would refuse the certificate %s: %w: "+
				"append the intermediate certificates to the certificate file, and keep the root in the CA file", file, nextErr)
		}
	}
	for _, host := range slices.Concat(r.options.Hosts, r.called.all()) {
		if used.leaf.VerifyHostname(host) == nil && next.leaf.VerifyHostname(host) != nil {
			return fmt.Errorf("the new certificate %s is not valid for %s, a name that peers use to reach this process: "+
				"renew the certificate with that name, or restart the process if the name is no longer needed", file, host)
		}
	}
	if r.options.CheckRole == nil || r.options.CheckRole(used.leaf) != nil {
		return nil
	}
	if err := r.options.CheckRole(next.leaf); err != nil {
		return fmt.Errorf("peers would refuse the new certificate %s: %w", file, err)
	}
	return nil
}

// calledNamesMax limits how many names are remembered, because callers can use any number of names with a wildcard certificate.
const calledNamesMax = 256

// calledNames are the names and IP addresses by which callers have reached this process.
type calledNames struct {
	mu    sync.Mutex
	names []string
}

// note records the server name that a caller requested, if the certificate is valid for that name.
func (c *calledNames) note(hello *tls.ClientHelloInfo, shown *x509.Certificate) {
	name := strings.ToLower(hello.ServerName)
	if name == "" {
		// A caller that dials an IP address sends no server name (SNI), so use the address that it connected to.
		name, _, _ = net.SplitHostPort(hello.Conn.LocalAddr().String())
	}
	if shown.VerifyHostname(name) != nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.names) < calledNamesMax && !slices.Contains(c.names, name) {
		c.names = append(c.names, name)
	}
}

func (c *calledNames) all() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.names)
}
