// Package access authenticates callers and authorizes their calls.
//
// A caller is identified by its bearer token or, without one, by its client certificate. Otherwise it is anonymous. The access
// file gives tokens their roles. A certificate has the roles that the file lists for its common name or, if it is not listed,
// those in its organizational units (skerry:read). Each method requires one role, and unknown methods are denied.
//
//	connection ─► tap ──identity──► interceptor ─► handler
//	               │                    │
//	     UNAUTHENTICATED        PERMISSION_DENIED
//
// There is no user database. Tokens are random, the file holds only their hashes, and no part of a token is ever logged.
package access

import (
	"bytes"
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/collectors"
	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/internal/sampled"
)

// DefaultReloadInterval is how often the access file is re-read by default.
const DefaultReloadInterval = 10 * time.Second

// Options configure a Gate.
type Options struct {
	// File is the path of the access file. The file is reloaded periodically, and a change applies to calls
	// that start afterwards. An invalid file is ignored.
	File string
	// ReloadInterval is how often the file is re-read. 0 means DefaultReloadInterval, and a negative value disables reloading.
	ReloadInterval time.Duration
	// Denied, if not nil, is called for every denied gRPC call, which waits until the callback returns. The callback may be called
	// concurrently and very often.
	Denied func(Denial)
}

// Denial describes a denied call.
type Denial struct {
	Method   string
	Identity Identity
	// Peer is the caller's address; empty if it has none.
	Peer   string
	Reason string
}

// Gate authorizes calls. A nil Gate allows everything. All methods are safe for concurrent use.
type Gate struct {
	options    Options
	log        *zap.Logger
	registerer prometheus.Registerer
	metrics    *collectors.Set
	denied     *prometheus.CounterVec
	reloads    *prometheus.CounterVec

	policy atomic.Pointer[policy]

	// looking serializes reloads of the file.
	looking sync.Mutex
	// content is the content of the access file that is in use. The field fault is the last reload error that was logged, and is
	// empty after a successful reload.
	content []byte
	fault   string

	stop      context.CancelFunc
	following sync.WaitGroup
}

// New returns a Gate that reloads its access file until Close. The file must be valid now. log and registerer may be nil.
func New(options Options, log *zap.Logger, registerer prometheus.Registerer) (*Gate, error) {
	options.ReloadInterval = cmp.Or(options.ReloadInterval, DefaultReloadInterval)
	log = cmp.Or(log, zap.NewNop())
	set := new(collectors.Set)
	g := &Gate{
		options: options, registerer: registerer, metrics: set,
		// Sample the log, so that a flood of denied calls cannot fill the disk. The metric still counts all of them.
		log: sampled.Log(log, 3, 10*time.Second),
		denied: set.CounterVec("skerry_access_denied_total",
			"Calls denied by access control, by reason. Steady growth: a client has the wrong token or certificate.", "reason"),
		reloads: set.CounterVec("skerry_access_reloads_total",
			"Reloads of a changed access file (success), and attempts that found an unusable file (failure).", "result"),
	}
	for _, reason := range reasons {
		g.denied.WithLabelValues(reason)
	}
	g.reloads.WithLabelValues("success")
	g.reloads.WithLabelValues("failure")
	content, err := readFile(options.File)
	if err != nil {
		return nil, err
	}
	first, err := parse(content)
	if err != nil {
		return nil, err
	}
	g.content = content
	g.policy.Store(first)
	if err := set.Register(registerer); err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	g.stop = stop
	g.following.Go(func() { g.follow(ctx) })
	return g, nil
}

// AdmitsAnonymous reports whether the access file gives a role to callers without credentials.
func (g *Gate) AdmitsAnonymous() bool {
	p := g.policy.Load()
	return p != nil && p.anonymous != 0
}

// Close stops reloading the file. The Gate keeps working with the last policy.
func (g *Gate) Close() {
	if g == nil {
		return
	}
	g.stop()
	g.following.Wait()
	g.metrics.Unregister(g.registerer)
}

func (g *Gate) follow(ctx context.Context) {
	for g.options.ReloadInterval > 0 && retry.Pause(ctx, g.options.ReloadInterval) {
		_ = g.Reload() // logged and counted
	}
}

// Reload re-reads the access file now, without waiting for the next periodic reload. It returns an error if the file is rejected.
func (g *Gate) Reload() error {
	if g == nil {
		return nil
	}
	g.looking.Lock()
	defer g.looking.Unlock()
	content, err := readFile(g.options.File)
	if err != nil {
		return g.fail(err)
	}
	if bytes.Equal(content, g.content) {
		g.fault = ""
		return nil
	}
	next, err := parse(content)
	if err == nil {
		err = checkWhole(content)
	}
	if err != nil {
		return g.fail(err)
	}
	g.policy.Store(next)
	g.content, g.fault = content, ""
	g.reloads.WithLabelValues("success").Inc()
	g.log.Info("access file reloaded", zap.Int("tokens", len(next.tokens)), zap.Int("certificates", len(next.certificates)))
	return nil
}

// fail counts a failed reload. It logs the error only if it differs from the previous one.
func (g *Gate) fail(err error) error {
	g.reloads.WithLabelValues("failure").Inc()
	if text := err.Error(); text != g.fault {
		g.fault = text
		g.log.Error("access file not reloaded: the previous version stays in effect", zap.Error(err))
	}
	return err
}
