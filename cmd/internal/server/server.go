// Package server runs the processes of a cluster: a node, a router, or both.
//
//	serve   a node that creates its own cluster, and a router
//	node    a node that joins a cluster or waits for one, and optionally a router
//	router  only a router
//
//	ports → certificates → /healthz → node (store, Raft) → router → APIs → /readyz
//	                                                                         │
//	SIGTERM → not ready → transfer leaders → finish calls → router → node ◄──┤
//	fatal error in the node → exit at once ◄─────────────────────────────────┘
package server

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"go.opentelemetry.io/otel/trace"
	"go.uber.org/zap"
	"google.golang.org/grpc/health"

	"github.com/skerrydb/skerry/cmd/internal/base/build"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/security/access"
	"github.com/skerrydb/skerry/cmd/internal/server/connections"
	"github.com/skerrydb/skerry/cmd/internal/server/statuspage"
	"github.com/skerrydb/skerry/cmd/internal/server/tracing"
	"github.com/skerrydb/skerry/internal/events"
	"github.com/skerrydb/skerry/internal/shell"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/proto/wirecodec"
	"github.com/skerrydb/skerry/router"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/storage/objects"
)

// These are the intervals between readiness checks. The first applies while the process is unready, and the second while it is
// ready. The second interval is longer, because each check queries every replica. At shutdown the process becomes unready at once,
// without waiting for the next check.
const (
	lookInterval      = 50 * time.Millisecond
	readyLookInterval = time.Second
)

// routerCutOff is how long a router stays ready while no node responds. It leaves time to try several nodes that hang.
const routerCutOff = 30 * time.Second

// server is a running process. Fields are set in the order of the start.
type server struct {
	settings config.Server
	// queryCacheBytes is memory.Sizes.QueryCache.
	queryCacheBytes int64
	log             *zap.Logger
	history         *events.History
	metrics         *prometheus.Registry
	readiness       prometheus.Gauge
	// processID lets a CLI command that follows a referral verify that it reached the same process.
	processID string
	// commands completes the commands that the status page shows.
	commands shell.Catalog

	// files divides the limit of open files, and connections holds the listeners' metrics.
	files       connections.Shares
	connections *connections.Metrics

	// answers limits the memory of responses until they are sent.
	answers *wirecodec.Memory

	ports    ports
	security security
	http     *http.Server
	pool     *router.Pool
	node     clusterNode    // nil in a router
	objects  objects.Bucket // nil in a router, and with -storage.backend none
	router   *router.Router
	apis     []*api
	// public and clients are the API and the connections of the public port, or nil without one.
	public  *api
	clients *connections.Listener
	// page is the status page. It is nil until the router has started, so other goroutines also use it to see whether s.router is set.
	page atomic.Pointer[statuspage.Pages]
	// health serves the node and admin ports. The router has its own health service.
	health *health.Server

	tracing     trace.TracerProvider // nil if off
	stopTracing func(context.Context) error

	// phase, if not empty, is a reason why the process is unready. The process is then unready regardless of its node and router.
	phase atomic.Pointer[string]
	// crashed is when the last process in this data directory crashed, if it did.
	crashed time.Time
	// leaving is true from the start of -shutdown.delay. Probes then fail, while calls are still served.
	leaving atomic.Bool
	// streams is cancelled at shutdown, to end long-running streams and background work.
	streams    context.Context
	endStreams context.CancelFunc
	// calls is cancelled once the calls have had their time to finish at shutdown.
	calls    context.Context
	endCalls context.CancelFunc
	// background tracks the goroutines that must finish before the node is closed.
	background sync.WaitGroup
}

// Run serves until the context ends, and then shuts down gracefully. It prints addresses and hints for the operator to stdout. After a
// FaultError nothing has been shut down, and the process must exit.
func Run(ctx context.Context, settings config.Server, commands shell.Catalog, stdout io.Writer, log *zap.Logger) error {
	err := run(ctx, settings, commands, stdout, log)
	if errors.Is(err, shardgroup.ErrRetired) {
		aside, fault := shardgroup.Retire(settings.DataDir)
		if fault != nil {
			return fault
		}
		log.Warn("this node's data is set aside, and the node waits for a new cluster. Delete the set-aside directory once the new cluster works",
			zap.String("cause", err.Error()), zap.String("folder", aside))
		return Run(ctx, settings, commands, stdout, log)
	}
	if !errors.Is(err, shardgroup.ErrRemoved) {
		return err
	}
	if again, fault := rejoins(settings, err, time.Now(), log); again || fault != nil {
		if fault != nil {
			return fault
		}
		return Run(ctx, settings, commands, stdout, log)
	}
	// Exit successfully, so that a supervisor does not keep restarting a removed node.
	log.Warn("this node was removed from its cluster and has nothing to do: exiting", zap.String("cause", err.Error()))
	return nil
}

// run does one start and shutdown of the server. It returns ErrRemoved if the node cannot start because it was removed.
func run(ctx context.Context, settings config.Server, commands shell.Catalog, stdout io.Writer, log *zap.Logger) error {
	s := newServer(settings, log)
	s.commands = commands
	failed := make(chan error, 8) // large enough for every server to report an error
	if err := s.start(ctx, failed); err != nil {
		switch {
		case ctx.Err() != nil: // a stop was requested during the start, which is not an error
			log.Info("the server was stopped before it was ready")
			err = nil
		default:
			cause := map[string]string{"error": err.Error()}
			s.history.Add(&nodev1.Event{Kind: string(events.Process), Name: string(events.General), Text: "the start has failed", Fields: cause})
		}
		s.flushHistory()
		return errors.Join(withOwnerHint(err, settings.DataDir), s.stop())
	}
	if !s.crashed.IsZero() {
		log.Warn("before this start, "+crashText, zap.Time("at", s.crashed)) // This logger adds no second event.
	}
	err := s.serve(ctx, stdout, failed)
	if _, ok := errors.AsType[*FaultError](err); ok {
		// Skip the graceful shutdown, which would hang forever on a stalled disk.
		s.flushHistory()
		return err
	}
	err = errors.Join(err, s.stop())
	log.Info("stopped")
	return err
}

// FaultError is a fatal error of the node, after which the process must exit.
type FaultError struct{ Err error }

func (e *FaultError) Error() string { return "the node stopped after a fatal error: " + e.Err.Error() }

func (e *FaultError) Unwrap() error { return e.Err }

func newServer(settings config.Server, log *zap.Logger) *server {
	s := &server{settings: settings, history: events.New(), metrics: prometheus.NewRegistry(), health: health.NewServer(), processID: rand.Text()}
	s.log = s.history.Tee(log)
	s.metrics.MustRegister(collectors.NewGoCollector(), collectors.NewBuildInfoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	s.describeProcess()
	s.streams, s.endStreams = context.WithCancel(context.Background())
	s.calls, s.endCalls = context.WithCancel(context.Background())
	s.setPhase("starting")
	s.setHealth(false)
	return s
}

// start starts all parts of the process. The process may not be ready yet when it returns.
func (s *server) start(ctx context.Context, failed chan<- error) error {
	var err error
	// Open the ports first. A port in use is the most common mistake, and should be reported before any data is touched.
	if err = s.ports.open(s.settings); err != nil {
		return err
	}
	s.noteStart()
	s.divideMemory()
	if err = s.shareFiles(); err != nil {
		return err
	}
	if s.security, err = s.openSecurity(); err != nil {
		return err
	}
	s.describeCertificates()
	if err := s.serveHTTP(failed); err != nil {
		return err
	}
	if s.tracing, s.stopTracing, err = tracing.Start(ctx, os.Getenv, build.Read().Version, s.log.Named("tracing")); err != nil {
		return err
	}
	if err := s.openPool(); err != nil {
		return err
	}
	if s.settings.HasNode() {
		if err := s.startNode(ctx); err != nil {
			return err
		}
	}
	if err := s.startRouter(); err != nil {
		return err
	}
	s.startHistory()
	if err := s.startPage(); err != nil {
		return err
	}
	if err := s.serveAPIs(failed); err != nil {
		return err
	}
	s.warnOfOpenPorts()
	s.setPhase("")
	return nil
}

// serve tracks readiness until the process is told to stop or a part fails.
func (s *server) serve(ctx context.Context, stdout io.Writer, failed chan error) error {
	var faults <-chan error
	if s.node != nil {
		faults = s.node.Failed()
	}
	if err := s.greet(stdout); err != nil {
		return err
	}
	look := time.NewTimer(lookInterval)
	defer look.Stop()
	watch := readyWatch{server: s, failed: failed}
	mayStop, cancel := s.awaitStop(ctx)
	defer cancel()
	var delayStarts <-chan struct{}
	if s.settings.ShutdownDelay > 0 {
		delayStarts = ctx.Done()
	}
	for {
		select {
		case <-delayStarts:
			delayStarts = nil
			s.leaving.Store(true)
			s.log.Info("told to stop: reporting not ready, and still serving calls", zap.Duration("delay", s.settings.ShutdownDelay))
			look.Reset(0)
		case <-mayStop:
			s.log.Info("stopping", events.Process.Field(events.Stopped, nil), zap.Duration("at_most", s.settings.ShutdownTimeout))
			return nil
		case err := <-failed:
			return err
		case err := <-faults:
			if errors.Is(err, shardgroup.ErrRemoved) {
				s.log.Info("this node was removed from its cluster: shutting down", events.Process.Field(events.General, nil), zap.String("cause", err.Error()))
				s.leaveBalancers(mayStop)
				return nil
			}
			if errors.Is(err, shardgroup.ErrRetired) {
				return err
			}
			s.setPhase("exiting because of a fatal error")
			s.log.Error("exiting because of a fatal error", events.Process.Field(events.General, nil), zap.Error(err))
			return &FaultError{err}
		case now := <-look.C:
			if err := watch.look(now, stdout); err != nil {
				return err
			}
			look.Reset(watch.pause())
		}
	}
}

// After its removal from the cluster, a node keeps serving for this multiple of -shutdown.delay. Load balancers get no advance
// warning that a removed node will stop, so they need several failed probes to notice it.
const removalDelays = 3

// leaveBalancers makes a removed node unready, and keeps its router serving until load balancers have noticed.
func (s *server) leaveBalancers(mayStop <-chan struct{}) {
	s.setPhase("the node was removed from its cluster")
	s.setHealth(false)
	s.router.SetServing(false)
	select {
	case <-time.After(removalDelays * s.settings.ShutdownDelay):
	case <-mayStop:
	}
}

func (s *server) openPool() error {
	dial, err := s.security.dialOptions(s.settings)
	if err != nil {
		return err
	}
	s.pool, err = router.NewPool(router.PoolOptions{Dial: dial, LocalIP: s.settings.LocalAddress(), Tracing: s.tracing})
	return err
}

func (s *server) startRouter() error {
	var err error
	if s.router, err = router.New(s.routerOptions(), s.nodes(), s.seeds(), s.log.Named("router"), s.metrics); err != nil {
		return err
	}
	if s.node != nil {
		s.node.CheckDeletionsWith(recovery.DeletionCheck(s.router))
	}
	s.router.SetAnonymous(access.Guest)
	if s.security.certs != nil {
		s.router.SetClientCertificates(s.security.certs.Clients)
	}
	s.router.SetServing(false) // not serving until the router has a range map
	s.describeIndex()
	s.startWatchingNames()
	return nil
}

func (s *server) routerOptions() router.Options {
	info := build.Read()
	options := router.Options{
		Version: info.Version, Revision: info.Revision, AdvertiseAddress: s.ports.advertised(), Zone: s.settings.Zone,
		MaxWrites: s.settings.InflightRequestsMax, MaxReads: s.settings.InflightRequestsMax,
		SlowQuery: s.settings.SlowQuery, Tracing: s.tracing, AllowTenantDeletion: s.settings.AllowTenantDeletion,
		MaxConnectionAge: s.settings.ConnectionAgeMax, MaxConnectionAgeGrace: s.settings.ConnectionAgeGrace,
		MaxRequestBytes: int(s.settings.RequestBytesMax), MaxAnswerBytes: int(s.settings.AnswerBytesMax),
		RequestsMemoryBytes: s.settings.RequestsBytesMax,
		AddBlockBudget:      callBudget(), GetBlocksBudget: callBudget(), PollBudget: callBudget(),
	}
	if s.node != nil {
		options.ID = s.node.ID()
	}
	if options.SlowQuery == 0 {
		options.SlowQuery = -1 // log no query as slow
	}
	return options
}

// nodes returns the router's node clients. The node in this process is called directly.
func (s *server) nodes() router.Nodes {
	if s.node == nil {
		return s.pool.Nodes("", nil)
	}
	return s.pool.Nodes(s.node.ID(), router.Direct(s.node.Service()))
}

func (s *server) seeds() router.Seeds {
	if s.node == nil {
		return s.pool.Seeds(s.settings.Join)
	}
	return s.pool.Seeds(s.settings.Join, router.Direct(s.node.Service()))
}

func (s *server) setPhase(reason string) { s.phase.Store(&reason) }

// ready returns nil if the process can serve, and otherwise the reason.
func (s *server) ready() error {
	if reason := *s.phase.Load(); reason != "" {
		return errors.New(reason)
	}
	if s.node != nil {
		if err := s.node.Ready(); err != nil {
			return err
		}
	}
	if err := s.router.Fault(); err != nil {
		return err
	}
	if !s.router.Ready() {
		return fmt.Errorf("the router has no map of the cluster yet: %s", s.whoIsAsked())
	}
	// The map keeps the release of a node that is down, so only a cluster without any current node counts as outdated.
	nodes := s.routerMap().GetNodes()
	if len(nodes) > 0 && !slices.ContainsFunc(nodes, func(n *clusterv1.Node) bool { return n.CheckRelease() == nil }) {
		return nodes[0].CheckRelease()
	}
	if silence := s.router.Silence(); silence > routerCutOff {
		return fmt.Errorf("no node has responded for %s: the router is cut off, or all nodes are down", silence.Round(time.Second))
	}
	return nil
}

func (s *server) whoIsAsked() string {
	if s.node != nil {
		return "the node in this process has no map either"
	}
	return fmt.Sprintf("none of the nodes in -join returned a map (%s)", (&listing{s.settings.Join}).String())
}
