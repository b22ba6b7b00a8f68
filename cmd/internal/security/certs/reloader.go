// Package certs loads a process's TLS certificates and reloads them without a restart. Changed files apply to all new
// connections, on every port; existing connections are not affected. If the new files are invalid, or peers would reject them,
// the last good files stay in use.
//
//	files ──poll──► Reloader ──► Server config: gRPC, HTTP, Raft
//	                    │
//	                    └──────► Client config, gRPC credentials
//
// The package never creates certificates, and never accepts a peer without verifying it.
package certs

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/collectors"
	"github.com/skerrydb/skerry/internal/retry"
)

// Reloader watches the certificate files. All methods are safe for concurrent use.
type Reloader struct {
	options        Options
	log            *zap.Logger
	registerer     prometheus.Registerer
	metrics        *collectors.Set
	reloads        *prometheus.CounterVec
	expiry         prometheus.Gauge
	caExpiry       prometheus.Gauge
	handshakes     handshakes
	called         calledNames
	clients        clients
	clientProblems *prometheus.GaugeVec

	current atomic.Pointer[material]
	clock   atomic.Pointer[func() time.Time]

	// polling serializes reloads.
	polling sync.Mutex
	// fault is the last logged error, kept so that it is logged only once. It is empty after a success.
	fault string
	// warned marks the certificates in use for which an expiry warning was logged.
	warned map[certificateEnd]bool

	stop      context.CancelFunc
	following sync.WaitGroup
}

// Open reads the files, which must be valid, and reloads them periodically until Close. log and registerer may be nil.
func Open(options Options, log *zap.Logger, registerer prometheus.Registerer) (*Reloader, error) {
	options.ReloadInterval = cmp.Or(options.ReloadInterval, DefaultReloadInterval)
	log = cmp.Or(log, zap.NewNop())
	first, err := options.load(time.Now())
	if err != nil {
		return nil, err
	}
	set := new(collectors.Set)
	r := &Reloader{
		options: options, log: log, registerer: registerer, metrics: set, handshakes: newHandshakes(log, set),
		reloads: set.CounterVec("skerry_tls_reloads_total",
			"Reloads of changed certificate files (success), and attempts that found unusable files (failure).", "result"),
		clients: clients{seen: map[clientName]*client{}},
		clientProblems: set.GaugeVec("skerry_tls_client_certificate_problems",
			"1 for each of up to ten clients' certificates that are refused, or are in use and expiring.", "subject", "problem"),
		expiry: set.Gauge("skerry_tls_certificate_expiry_seconds",
			"Expiry time of the certificate in use, in Unix seconds; 0 if there is no certificate."),
		caExpiry: set.Gauge("skerry_tls_ca_expiry_seconds",
			"Earliest expiry time of the intermediate and root CAs of the certificate in use, in Unix seconds; 0 if there is none."),
	}
	r.reloads.WithLabelValues("success")
	r.reloads.WithLabelValues("failure")
	if err := set.Register(registerer); err != nil {
		return nil, err
	}
	r.use(first)
	for _, report := range r.Report() {
		log.Info("TLS certificate loaded", describe(report)...)
	}
	if first.leaf != nil && first.authorities != nil {
		if _, err := first.verify(first.authorities, x509.ExtKeyUsageAny, time.Now()); err != nil {
			log.Warn("peers that have the same CA file will refuse this process's certificate: "+
				"append the intermediate certificates to the certificate file, and add the root to the CA file",
				zap.String("file", options.CertFile), zap.Error(err))
		}
	}
	r.warnOfEnds(time.Now())
	ctx, stop := context.WithCancel(context.Background())
	r.stop = stop
	r.following.Go(func() { r.follow(ctx) })
	return r, nil
}

// CheckWhole returns an error if a file in use looks half written. A start accepts such a file, and a reload does not.
func (r *Reloader) CheckWhole() error { return r.options.checkWhole(r.current.Load().content) }

// UseClock makes the Reloader check validity periods against the given clock, because this machine's clock may be wrong.
func (r *Reloader) UseClock(now func() time.Time) { r.clock.Store(&now) }

func (r *Reloader) now() time.Time {
	if now := r.clock.Load(); now != nil {
		return (*now)()
	}
	return time.Now()
}

// Close stops reloading. Existing TLS configs keep working with the last loaded files.
func (r *Reloader) Close() {
	r.stop()
	r.following.Wait()
	r.metrics.Unregister(r.registerer)
}

func (r *Reloader) follow(ctx context.Context) {
	for r.options.ReloadInterval > 0 && retry.Pause(ctx, r.options.ReloadInterval) {
		_ = r.Reload() // logged and counted
		r.showClients()
	}
}

// Reload re-reads the files now, without waiting for the next periodic reload. It returns an error if they are rejected.
func (r *Reloader) Reload() error {
	r.polling.Lock()
	defer r.polling.Unlock()
	read, err := r.options.read()
	if err != nil {
		return r.fail(err)
	}
	used, now := r.current.Load(), r.now()
	if read.equal(used.content) {
		return r.checkExpiry(now)
	}
	// Warn about expiry even if the new files are rejected, because the old ones then stay in use.
	defer r.warnOfEnds(now)
	// Parse the files even if the same content was rejected before, because a certificate that was not yet valid then may be valid
	// now.
	next, err := r.options.parse(read, now)
	if err != nil {
		return r.fail(err)
	}
	if err := cmp.Or(r.options.checkWhole(read), r.checkReplacement(used, next, now)); err != nil {
		return r.fail(err)
	}
	r.use(next)
	r.fault = ""
	r.reloads.WithLabelValues("success").Inc()
	fields := []zap.Field{}
	if next.leaf != nil {
		fields = append(fields, zap.Stringer("subject", next.leaf.Subject), zap.Time("expires", next.leaf.NotAfter))
	}
	r.log.Info("certificates reloaded", fields...)
	if next.leaf != nil && !bytes.Equal(next.content.ca, used.content.ca) {
		_, before := used.verify(used.authorities, x509.ExtKeyUsageAny, now)
		if _, err := next.verify(used.authorities, x509.ExtKeyUsageAny, now); before == nil && err != nil {
			r.log.Warn("the certificate and the CA file changed together: peers refuse this process until they have the new CA file")
		}
	}
	return nil
}

// checkExpiry returns an error if the unchanged files have expired. They stay in use, because there is no alternative, and a peer
// with a wrong clock or relaxed checks may still accept them.
func (r *Reloader) checkExpiry(now time.Time) error {
	for _, report := range r.Report() {
		if end := time.Unix(0, report.GetNotAfter()); now.After(end) {
			return r.fail(fmt.Errorf("%s, which is in use, expired at %s, %s", report.Name(), stamp(end), orRenew(now)))
		}
	}
	r.fault = ""
	r.warnOfEnds(now)
	return nil
}

// fail counts a failed reload. It logs the error only if it differs from the previous one.
func (r *Reloader) fail(err error) error {
	r.reloads.WithLabelValues("failure").Inc()
	if text := err.Error(); text != r.fault {
		r.fault = text
		r.log.Error("certificates not reloaded: the previous ones stay in use", zap.Error(err))
	}
	return err
}

func (r *Reloader) use(m *material) {
	r.current.Store(m)
	r.warned = map[certificateEnd]bool{}
	if m.leaf != nil {
		r.expiry.Set(float64(m.leaf.NotAfter.Unix()))
	}
	if authority := firstToEnd(m.chain, nil); authority != nil {
		r.caExpiry.Set(float64(authority.NotAfter.Unix()))
	} else {
		r.caExpiry.Set(0)
	}
}
