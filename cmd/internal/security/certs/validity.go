package certs

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Report returns the validity periods of the certificate in use, and of each CA that it depends on.
func (r *Reloader) Report() []*nodev1.CertificateReport {
	used := r.current.Load()
	var reports []*nodev1.CertificateReport
	add := func(c *x509.Certificate, file, authority string) {
		reports = append(reports, &nodev1.CertificateReport{File: file, Authority: authority, NotBefore: unixNano(c.NotBefore), NotAfter: unixNano(c.NotAfter)})
	}
	if used.leaf != nil {
		add(used.leaf, r.options.CertFile, "")
	}
	for _, authority := range used.chain {
		file := "the system's store"
		switch {
		case slices.ContainsFunc(used.bundle, authority.Equal):
			file = r.options.CAFile
		case slices.ContainsFunc(used.intermediates, authority.Equal):
			file = r.options.CertFile
		}
		add(authority, file, strings.ToValidUTF8(fmt.Sprintf("%.200s", authority.Subject), "?"))
	}
	return reports
}

// unixNano clamps a time to the years 1970 to 2200. Certificates that never expire use the year 9999, which would overflow.
func unixNano(t time.Time) int64 {
	latest := time.Date(2200, time.January, 1, 0, 0, 0, 0, time.UTC)
	return min(max(t.Unix(), 0), latest.Unix()) * int64(time.Second)
}

func describe(report *nodev1.CertificateReport) []zap.Field {
	fields := []zap.Field{zap.String("file", report.GetFile()), zap.Time("ends", time.Unix(0, report.GetNotAfter()))}
	if report.GetAuthority() != "" {
		fields = append(fields, zap.String("authority", report.GetAuthority()))
	}
	return fields
}

type certificateEnd struct {
	name string
	at   int64
}

// warnOfEnds logs a warning for each certificate that is due for renewal, once per version of the files.
func (r *Reloader) warnOfEnds(now time.Time) {
	for _, report := range r.Report() {
		end := certificateEnd{report.Name(), report.GetNotAfter()}
		if now.UnixNano() < report.RenewBy() || r.warned[end] {
			continue
		}
		r.warned[end] = true
		r.log.Warn("a certificate expires soon, and new connections will then fail: renew it; the file is reloaded automatically",
			append(describe(report), zap.Duration("in", time.Unix(0, end.at).Sub(now).Round(time.Second)))...)
	}
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// orRenew returns advice for a certificate that has expired according to this machine's clock.
func orRenew(now time.Time) string {
	return fmt.Sprintf("and this machine's clock says %s: correct the clock if it is wrong, or else renew the certificate", stamp(now))
}

// explain adds the validity period and the current time to an expiry error, because the clock may be the real problem.
func explain(err error, now time.Time) error {
	var invalid x509.CertificateInvalidError
	if !errors.As(err, &invalid) || invalid.Reason != x509.Expired || invalid.Cert == nil {
		return err
	}
	return fmt.Errorf("%s is valid from %s to %s, %s", invalid.Cert.Subject, stamp(invalid.Cert.NotBefore), stamp(invalid.Cert.NotAfter), orRenew(now))
}
