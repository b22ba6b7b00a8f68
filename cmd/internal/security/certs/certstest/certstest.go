// Package certstest creates CAs and certificates for tests. Only tests may use it, because its keys are not protected.
package certstest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// CA is an in-memory certificate authority.
type CA struct {
	certificate *x509.Certificate
	key         *ecdsa.PrivateKey
	// PEM is the authority's certificate.
	PEM []byte
}

// Leaf describes a certificate to issue. The zero value is valid for an hour, for 127.0.0.1, ::1 and localhost, and for both
// servers and clients.
type Leaf struct {
	CommonName string
	// OrganizationalUnits may name roles: skerry:read.
	OrganizationalUnits []string
	// DNSNames and IPs replace the default names if either is set.
	DNSNames []string
	IPs      []net.IP
	// NotBefore and NotAfter default to an hour ago and an hour from now.
	NotBefore, NotAfter time.Time
	// Usages defaults to server and client authentication.
	Usages []x509.ExtKeyUsage
}

// Pair is a certificate and its key, as PEM.
type Pair struct{ Cert, Key []byte }

// NewCA creates a CA that is valid for a day.
func NewCA(t testing.TB) *CA {
	t.Helper()
	return NewCAUntil(t, time.Now().Add(24*time.Hour))
}

// NewCAUntil creates a CA that expires at the given time, which may be in the past.
func NewCAUntil(t testing.TB, notAfter time.Time) *CA {
	t.Helper()
	return newCA(t, nil, "test authority", notAfter)
}

// Intermediate creates an intermediate CA that is signed by ca.
func (ca *CA) Intermediate(t testing.TB, notAfter time.Time) *CA {
	t.Helper()
	return newCA(t, ca, "test intermediate", notAfter)
}

func newCA(t testing.TB, issuer *CA, name string, notAfter time.Time) *CA {
	t.Helper()
	key := newKey(t)
	start := notAfter.Add(-48 * time.Hour)
	if start.After(time.Now()) {
		start = time.Now().Add(-time.Hour)
	}
	template := &x509.Certificate{
		SerialNumber: serial(t), Subject: pkix.Name{CommonName: name},
		NotBefore: start, NotAfter: notAfter,
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
	}
	if issuer == nil {
		issuer = &CA{certificate: template, key: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.certificate, &key.PublicKey, issuer.key)
	must(t, err)
	certificate, err := x509.ParseCertificate(der)
	must(t, err)
	return &CA{certificate: certificate, key: key, PEM: encode("CERTIFICATE", der)}
}

// Issue makes a certificate.
func (ca *CA) Issue(t testing.TB, leaf Leaf) Pair {
	t.Helper()
	if leaf.NotBefore.IsZero() {
		leaf.NotBefore = time.Now().Add(-time.Hour)
	}
	if leaf.NotAfter.IsZero() {
		leaf.NotAfter = time.Now().Add(time.Hour)
	}
	if leaf.DNSNames == nil && leaf.IPs == nil {
		leaf.DNSNames, leaf.IPs = []string{"localhost"}, []net.IP{net.IPv4(127, 0, 0, 1), net.IPv6loopback}
	}
	if leaf.Usages == nil {
		leaf.Usages = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	}
	key := newKey(t)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: serial(t), Subject: pkix.Name{CommonName: leaf.CommonName, OrganizationalUnit: leaf.OrganizationalUnits},
		NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter, DNSNames: leaf.DNSNames, IPAddresses: leaf.IPs,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: leaf.Usages,
	}, ca.certificate, &key.PublicKey, ca.key)
	must(t, err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	return Pair{encode("CERTIFICATE", der), encode("PRIVATE KEY", keyDER)}
}

// TLS returns the pair for a tls.Config.
func (p Pair) TLS(t testing.TB) tls.Certificate {
	t.Helper()
	pair, err := tls.X509KeyPair(p.Cert, p.Key)
	must(t, err)
	return pair
}

// Leaf returns the certificate, parsed.
func (p Pair) Leaf(t testing.TB) *x509.Certificate {
	t.Helper()
	block, _ := pem.Decode(p.Cert)
	leaf, err := x509.ParseCertificate(block.Bytes)
	must(t, err)
	return leaf
}

// Pool returns a certificate pool that contains only this CA.
func (ca *CA) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(ca.certificate)
	return pool
}

// Files holds the paths of a certificate, its key and a CA certificate.
type Files struct{ Cert, Key, CA string }

// Write writes a key pair and a CA certificate to dir, and replaces each file atomically. A nil value leaves its file unchanged.
func Write(t testing.TB, dir string, pair Pair, ca []byte) Files {
	t.Helper()
	files := Files{filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key"), filepath.Join(dir, "ca.crt")}
	replace(t, files.Cert, pair.Cert)
	replace(t, files.Key, pair.Key)
	replace(t, files.CA, ca)
	return files
}

func replace(t testing.TB, path string, content []byte) {
	t.Helper()
	if content == nil {
		return
	}
	must(t, os.WriteFile(path+".new", content, 0o600))
	must(t, os.Rename(path+".new", path))
}

func newKey(t testing.TB) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	return key
}

func serial(t testing.TB) *big.Int {
	t.Helper()
	n, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 64))
	must(t, err)
	return n
}

func encode(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
