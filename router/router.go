package router

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/proto/raftnode"
	"github.com/skerrydb/skerry/router/internal/admin"
	"github.com/skerrydb/skerry/router/internal/fanout"
	"github.com/skerrydb/skerry/router/internal/merge"
	"github.com/skerrydb/skerry/router/internal/polls"
	"github.com/skerrydb/skerry/router/internal/rangemap"
	"github.com/skerrydb/skerry/router/internal/receive"
	"github.com/skerrydb/skerry/router/internal/tasks"
)

// HealthService is the name under which Pyroscope's clients ask for health.
const HealthService = "pyroscope.metastore"

// Router serves the public API. Make it with New.
type Router struct {
	options Options
	source  *MapSource
	watcher *rangemap.Watcher
	fanout  *fanout.Fanout
	reader  *merge.Reader
	health  *healthService
	// Compaction workers and operators have services of their own.
	compaction *polls.Service
	admin      *admin.Service
	// Questions that were too much a moment ago.
	overloads  *overloads
	background *tasks.Group
	log        *zap.Logger
	metrics    *queryMetrics
	// The memory of requests on all ports.
	requests *receive.Budget
	closing  sync.Once
}

// New starts a router: it begins to read the range map from the seeds. Requests
// that come before the first map wait for it within their budgets. The logger
// and the registerer may be nil.
func New(options Options, nodes Nodes, seeds Seeds, log *zap.Logger, registerer prometheus.Registerer) (*Router, error) {
	if err := options.Validate(); err != nil {
		return nil, err
	}
	if nodes == nil || seeds == nil {
		return nil, errors.New("router: nodes and seeds are required")
	}
	options = options.withDefaults()
	log = sparse(log)
	background := tasks.New(log)
	source := rangemap.New(seeds, nodes, options.ClusterID, options.RefreshTimeout, background, log)
	watcher := rangemap.NewWatcher(source, options.RefreshInterval)
	fanout := fanout.New(source, nodes, background, options.FanOut, options.Zone, options.Tracing, log)
	r := &Router{
		options: options, source: source, watcher: watcher, fanout: fanout, reader: merge.NewReader(fanout, log), health: newHealthService(),
		compaction: polls.New(fanout, polls.Options{Budget: options.PollBudget, MaxUpdates: options.MaxUpdates, Calls: options.FanOut}, log),
		overloads:  newOverloads(), background: background, log: log, metrics: newQueryMetrics(),
		requests: receive.NewBudget(options.RequestsMemoryBytes, log),
	}
	r.admin = admin.New(fanout, admin.Options{
		Version: options.Version, Budget: options.GetBlocksBudget, LongBudget: options.QueryBudget,
		Calls: options.FanOut, MaxAnswerBytes: options.MaxAnswerBytes, RouterFault: watcher.Fault, Workers: r.Workers,
	}, func(ctx context.Context, block *metastorev1.BlockMeta, encoded []byte) (bool, error) {
		// Nobody waits for a single block: a group may take its time.
		return r.addBlock(ctx, block, encoded, false, options.QueryBudget)
	})
	if err := register(registerer, slices.Concat(
		background.Collectors(), watcher.Collectors(), fanout.Collectors(), r.reader.Collectors(),
		r.compaction.Collectors(), r.metrics.collectors(), r.requests.Collectors(),
	)...); err != nil {
		return nil, err
	}
	r.SetServing(true)
	watcher.Start()
	return r, nil
}

// RegisterPublic adds the services that Pyroscope calls, what goes with them, and
// health. The server must be made with ServerOptions, from the same options as the router.
func (r *Router) RegisterPublic(server *grpc.Server) {
	public := r.PublicRegistrar(server)
	r.RegisterIndex(public)
	metastorev1.RegisterCompactionServiceServer(public, r.compaction)
	raftnode.RegisterRaftNodeServiceServer(public, &raftNodeService{router: r})
	healthv1.RegisterHealthServer(public, r.health)
}

// RegisterIndex adds the part of the public services that adds and reads blocks and tenants.
// The server may be one of the node API, or another with the usual codec.
func (r *Router) RegisterIndex(server grpc.ServiceRegistrar) {
	metastorev1.RegisterIndexServiceServer(server, &indexService{router: r})
	metastorev1.RegisterMetadataQueryServiceServer(server, &queryService{router: r})
	metastorev1.RegisterTenantServiceServer(server, &tenantService{router: r})
	adminv1.RegisterTenantStatsServiceServer(server, newTenantStatsService(r))
}

// RegisterAdmin adds the operator's service: whoever calls it may change the
// cluster. The server may be the public one, one of the node API, or another
// with the usual codec.
func (r *Router) RegisterAdmin(server grpc.ServiceRegistrar) {
	adminv1.RegisterAdminServiceServer(server, r.admin)
}

// Workers lists the compaction-workers that have polled this router in the last minute.
func (r *Router) Workers() []*nodev1.Worker { return r.compaction.Workers() }

// Maps gives access to the range map.
func (r *Router) Maps() *MapSource { return r.source }

// Ready reports whether requests have a chance: a range map is loaded, and there is no Fault.
func (r *Router) Ready() bool { return r.source.Ready() && r.Fault() == nil }

// Fault returns an error while another cluster answers in place of the router's, or while its seeds lead to two clusters
// and it has chosen none. If the error wraps ErrSuperseded, that is for good, and the process should end.
func (r *Router) Fault() error { return r.watcher.Fault() }

// SetServing sets what the health service answers. A new router is serving;
// set it to false before the process shuts down.
func (r *Router) SetServing(serving bool) {
	state := healthv1.HealthCheckResponse_NOT_SERVING
	if serving {
		state = healthv1.HealthCheckResponse_SERVING
	}
	r.health.SetServingStatus("", state)
	r.health.SetServingStatus(HealthService, state)
}

// Drain prepares for the end: health is NOT_SERVING from now on, and its
// watches end. Requests are still served.
func (r *Router) Drain() {
	r.SetServing(false)
	r.health.drain()
}

// Close ends the background work. Stop the gRPC server first; requests that
// still come work with the last map.
func (r *Router) Close() {
	r.closing.Do(func() {
		r.health.Shutdown()
		r.background.Close()
	})
}
