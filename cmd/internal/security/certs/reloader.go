// Package certs keeps the certificates of a process current. Files that changed
// are taken without a restart, by every port and every connection made from then
// on; connections that exist stay as they are. Files that are wrong, or that
// peers would refuse, change nothing: the last good files serve on.
//
//	files ──poll──► Reloader ──► Server config: gRPC, HTTP, Raft
//	                    │
//	                    └──────► Client config, gRPC credentials, DialContext
//
// It never creates certificates, and never accepts a peer without checking it.
package certs

import (
	"bytes"
	"context"
	"crypto/x509"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
)

// Reloader follows the files. All methods may be called concurrently.
type Reloader struct {
	options    Options
	log        *zap.Logger
	registerer prometheus.Registerer
	reloads    *prometheus.CounterVec
	expiry     prometheus.Gauge
	caExpiry   prometheus.Gauge
	handshakes handshakes
	called     calledNames

	current atomic.Pointer[material]
	clock   atomic.Pointer[func() time.Time]

	// Of polls: only one runs at a time.
	polling sync.Mutex
	// The last fault that was logged, so that it is logged once; empty after success.
	fault string
	// The certificates in use whose end was warned of.
	warned map[certificateEnd]bool

	stop    context.CancelFunc
	stopped chan struct{}
}

// Open reads the files, which must be right, and follows them until Close. The
// logger and the registerer may be nil.
func Open(options Options, log *zap.Logger, registerer prometheus.Registerer) (*Reloader, error) {
	if options.ReloadInterval == 0 {
		options.ReloadInterval = DefaultReloadInterval
	}
	if log == nil {
		log = zap.NewNop()
	}
	first, err := options.load(time.Now())
	if err != nil {
		return nil, err
	}
	r := &Reloader{
		options: options, log: log, registerer: registerer, stopped: make(chan struct{}), handshakes: newHandshakes(log),
		reloads: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_tls_reloads_total",
			Help: "Changed certificate files that were taken (success), and looks at files that could not be (failure).",
		}, []string{"result"}),
		expiry: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_tls_certificate_expiry_seconds",
			Help: "When the certificate in use ends, in Unix seconds; 0 without one.",
		}),
		caExpiry: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_tls_ca_expiry_seconds",
			Help: "When the first intermediate or root that the certificate in use depends on ends, in Unix seconds; 0 without one.",
		}),
	}
	r.reloads.WithLabelValues("success")
	r.reloads.WithLabelValues("failure")
	if err := r.register(); err != nil {
		return nil, err
	}
	r.use(first)
	for _, report := range r.Report() {
		log.Info("TLS goes by a certificate", describe(report)...)
	}
	if first.leaf != nil && first.authorities != nil {
		if _, err := first.verify(first.authorities, x509.ExtKeyUsageAny, time.Now()); err != nil {
			log.Warn("peers that have the same CA file will refuse this process's certificate: append its intermediates to it, and add its root to the CA file",
				zap.String("file", options.CertFile), zap.Error(err))
		}
	}
	r.warnOfEnds(time.Now())
	ctx, stop := context.WithCancel(context.Background())
	r.stop = stop
	go r.follow(ctx)
	return r, nil
}

// UseClock has certificates judged by another clock than this machine's, which may be wrong.
func (r *Reloader) UseClock(now func() time.Time) { r.clock.Store(&now) }

func (r *Reloader) now() time.Time {
	if now := r.clock.Load(); now != nil {
		return (*now)()
	}
	return time.Now()
}

func (r *Reloader) register() error {
	if r.registerer == nil {
		return nil
	}
	for i, metric := range r.metrics() {
		if err := r.registerer.Register(metric); err != nil {
			for _, registered := range r.metrics()[:i] {
				r.registerer.Unregister(registered)
			}
			return err
		}
	}
	return nil
}

func (r *Reloader) metrics() []prometheus.Collector {
	return []prometheus.Collector{r.reloads, r.expiry, r.caExpiry, r.handshakes.failures}
}

// Close ends the following. Configs that were given out work on, with the last
// files.
func (r *Reloader) Close() {
	r.stop()
	<-r.stopped
	if r.registerer != nil {
		for _, metric := range r.metrics() {
			r.registerer.Unregister(metric)
		}
	}
}

func (r *Reloader) follow(ctx context.Context) {
	defer close(r.stopped)
	if r.options.ReloadInterval < 0 {
		return
	}
	ticker := time.NewTicker(r.options.ReloadInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			_ = r.Reload() // logged and counted
		}
	}
}

// Reload looks at the files now, as is done again and again anyway. Its error
// says why they were not taken.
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
	// While new files are refused, those in use still come to their end.
	defer r.warnOfEnds(now)
	// The same content as of a failure before is parsed again: it may have become
	// valid with time.
	next, err := r.options.parse(read, now)
	if err != nil {
		return r.fail(err)
	}
	if err := r.checkReplacement(used, next, now); err != nil {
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

// checkExpiry finds out that the files in use, unchanged, have come to their end.
// They stay in use: a peer with a wrong clock, or one that is told to, may still
// take them, and there is nothing better.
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

// fail counts each fault and logs it once, until it is another or gone.
func (r *Reloader) fail(err error) error {
	r.reloads.WithLabelValues("failure").Inc()
	if text := err.Error(); text != r.fault {
		r.fault = text
		r.log.Error("certificates not reloaded: those in use stay", zap.Error(err))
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
