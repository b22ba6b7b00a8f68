package certs

import (
	"crypto/x509"
	"errors"
	"fmt"
	"time"
)

// DefaultReloadInterval is how often the files are re-read by default.
const DefaultReloadInterval = 10 * time.Second

// Options name the certificate files. The zero value describes a client that has no certificate and trusts the system's CAs.
type Options struct {
	// CertFile and KeyFile are PEM files: a certificate with its chain (leaf first), and its key. Set both or neither. Servers
	// need them.
	CertFile, KeyFile string
	// CAFile is a PEM file with the CAs that are trusted for both client and server certificates. Without it, clients trust the
	// system's CAs, and servers do not ask for client certificates.
	CAFile string
	// RequireClientCert makes servers refuse connections without a certificate.
	RequireClientCert bool
	// ServerName is the name that a server's certificate must match, regardless of the dialled address. If it is empty, the
	// dialled host is used.
	ServerName string
	// Hosts are the names that this process advertises. A reload rejects a new certificate that no longer covers one of these names,
	// or that no longer covers a name by which callers have reached this process.
	Hosts []string
	// CheckRole, if not nil, returns an error if peers would reject a certificate even though it passes TLS verification. A
	// reload never replaces a certificate that passes this check with one that fails it.
	CheckRole func(*x509.Certificate) error
	// ReloadInterval is how often the files are re-read. 0 means DefaultReloadInterval, and a negative value disables reloading.
	ReloadInterval time.Duration
}

// Enabled reports whether any file is configured.
func (o Options) Enabled() bool { return o.CertFile != "" || o.KeyFile != "" || o.CAFile != "" }

// shape checks the combination of options, without reading any file.
func (o Options) shape() error {
	var faults []error
	switch {
	case o.CertFile != "" && o.KeyFile == "":
		faults = append(faults, fmt.Errorf("certificate %s has no key: specify the key file too", o.CertFile))
	case o.CertFile == "" && o.KeyFile != "":
		faults = append(faults, fmt.Errorf("key %s has no certificate: specify the certificate file too", o.KeyFile))
	}
	if o.RequireClientCert && o.CAFile == "" {
		faults = append(faults, errors.New("client certificates are required but no CA is configured to verify them: "+
			"specify the CA file, or do not require client certificates"))
	}
	if o.RequireClientCert && o.CertFile == "" {
		faults = append(faults, errors.New("client certificates are required, which needs TLS: specify a certificate file and a key file"))
	}
	return errors.Join(faults...)
}
