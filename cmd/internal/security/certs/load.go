package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"time"

	"github.com/skerrydb/skerry/internal/textfile"
)

// fileBytesMax limits the size of each file. A chain or a CA bundle is typically a few kilobytes.
const fileBytesMax = 1 << 20

// material is an immutable snapshot of the parsed certificate files.
type material struct {
	content content
	// These fields are nil if the corresponding file is not configured.
	certificate *tls.Certificate
	leaf        *x509.Certificate
	authorities *x509.CertPool
	// intermediates holds the certificates that follow the leaf in the certificate file. The field bundle holds all certificates
	// in the CA file, even expired ones.
	intermediates, bundle []*x509.Certificate
	// chain holds the CAs that connections depend on; see findChain.
	chain []*x509.Certificate
}

// content holds the raw bytes of the files. A file that is not configured is empty.
type content struct{ cert, key, ca []byte }

func (c content) equal(other content) bool {
	return bytes.Equal(c.cert, other.cert) && bytes.Equal(c.key, other.key) && bytes.Equal(c.ca, other.ca)
}

// load reads and validates all files.
func (o Options) load(now time.Time) (*material, error) {
	if err := o.shape(); err != nil {
		return nil, err
	}
	read, err := o.read()
	if err != nil {
		return nil, err
	}
	return o.parse(read, now)
}

// read returns a consistent snapshot of the files. It reads them until two consecutive reads agree, because they may be replaced
// one by one, or through a symlink swap, during a read.
func (o Options) read() (content, error) {
	const readingsMax = 5
	last, err := o.readOnce()
	for range readingsMax {
		again, errAgain := o.readOnce()
		if err == nil && errAgain == nil && again.equal(last) {
			return again, nil
		}
		if err != nil && errAgain != nil {
			return content{}, errAgain
		}
		last, err = again, errAgain
	}
	return content{}, errors.Join(err, errors.New("the certificate files change faster than they can be read"))
}

func (o Options) readOnce() (content, error) {
	var read content
	return read, errors.Join(
		readFile("certificate", o.CertFile, &read.cert),
		readFile("key", o.KeyFile, &read.key),
		readFile("CA", o.CAFile, &read.ca),
	)
}

func readFile(what, path string, into *[]byte) error {
	if path == "" {
		return nil
	}
	read, err := textfile.Read(path, fileBytesMax)
	if err != nil {
		return fmt.Errorf("%s cannot be read: %w", what, err)
	}
	*into = read
	return nil
}

// checkWhole returns an error if a file ends inside a PEM block. The parser would ignore that block.
func (o Options) checkWhole(read content) error {
	for path, rest := range map[string][]byte{o.CertFile: read.cert, o.CAFile: read.ca} {
		for block := new(pem.Block); block != nil; {
			block, rest = pem.Decode(rest)
		}
		if bytes.HasPrefix(rest, []byte("-")) || bytes.Contains(rest, []byte("\n-----BEGIN")) {
			return fmt.Errorf("%s ends inside a PEM block, as if it were half written: replace the file", path)
		}
	}
	return nil
}

// parse parses the files' content, and returns an error that lists all problems.
func (o Options) parse(read content, now time.Time) (*material, error) {
	m := &material{content: read}
	if err := errors.Join(o.parsePair(m, now), o.parseAuthorities(m, now)); err != nil {
		return nil, err
	}
	m.chain = m.findChain(now)
	return m, nil
}

func (o Options) parsePair(m *material, now time.Time) error {
	if o.CertFile == "" {
		return nil
	}
	pair, err := tls.X509KeyPair(m.content.cert, m.content.key)
	if err != nil {
		return o.explainPair(m.content, err)
	}
	leaf, err := x509.ParseCertificate(pair.Certificate[0])
	if err != nil {
		return fmt.Errorf("certificate %s: %w", o.CertFile, err)
	}
	for i, der := range pair.Certificate[1:] {
		intermediate, err := x509.ParseCertificate(der)
		if err != nil {
			return fmt.Errorf("certificate %s: entry %d: %w: peers refuse such a chain, so replace the file", o.CertFile, i+2, err)
		}
		m.intermediates = append(m.intermediates, intermediate)
	}
	pair.Leaf = leaf
	m.certificate, m.leaf = &pair, leaf
	switch {
	case now.After(leaf.NotAfter):
		return fmt.Errorf("certificate %s expired at %s, %s", o.CertFile, stamp(leaf.NotAfter), orRenew(now))
	case now.Before(leaf.NotBefore):
		return fmt.Errorf("certificate %s is not valid before %s, and this machine's clock says %s: correct the clock if it is wrong, or else wait",
			o.CertFile, stamp(leaf.NotBefore), stamp(now))
	}
	return nil
}

// explainPair returns an error that says whether the certificate file or the key file is invalid.
func (o Options) explainPair(read content, err error) error {
	certificate, _ := pem.Decode(read.cert)
	key, _ := pem.Decode(read.key)
	switch {
	case certificate == nil:
		return fmt.Errorf("certificate %s holds no PEM block: want -----BEGIN CERTIFICATE-----", o.CertFile)
	case key == nil:
		return fmt.Errorf("key %s holds no PEM block: want -----BEGIN PRIVATE KEY-----", o.KeyFile)
	case key.Type == "ENCRYPTED PRIVATE KEY" || key.Headers["DEK-Info"] != "":
		return fmt.Errorf("key %s is encrypted: decrypt it (openssl pkey -in … -out …); password-protected keys are not supported", o.KeyFile)
	}
	return fmt.Errorf("certificate %s and key %s do not match: %w: "+
		"specify the key that belongs to the certificate, and put the leaf certificate first in its file",
		o.CertFile, o.KeyFile, err)
}

// parseAuthorities loads all certificates in the CA file. Expired ones are tolerated if at least one is valid, because bundles
// often keep old certificates.
func (o Options) parseAuthorities(m *material, now time.Time) error {
	if o.CAFile == "" {
		return nil
	}
	pool, usable, expired := x509.NewCertPool(), 0, time.Time{}
	for block, rest := pem.Decode(m.content.ca); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			return fmt.Errorf("CA %s holds a PEM block of type %.60q: want certificates only", o.CAFile, block.Type)
		}
		authority, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return fmt.Errorf("CA %s: %w: replace the file", o.CAFile, err)
		}
		m.bundle = append(m.bundle, authority)
		if now.After(authority.NotAfter) {
			expired = authority.NotAfter
			continue
		}
		pool.AddCert(authority)
		usable++
	}
	switch {
	case usable > 0:
		m.authorities = pool
		return nil
	case !expired.IsZero():
		return fmt.Errorf("CA %s expired at %s, %s", o.CAFile, stamp(expired), orRenew(now))
	}
	return fmt.Errorf("CA %s holds no certificate: want -----BEGIN CERTIFICATE-----", o.CAFile)
}
