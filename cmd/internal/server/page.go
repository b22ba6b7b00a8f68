package server

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/experimental"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/base/build"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/security/access"
	"github.com/skerrydb/skerry/cmd/internal/server/monitor"
	"github.com/skerrydb/skerry/cmd/internal/server/statuspage"
	"github.com/skerrydb/skerry/internal/cgroup"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// pageResponseBytes bounds the responses that the status page accepts.
const pageResponseBytes = 32 << 20

// startPage connects the status page and the monitor to the router.
func (s *server) startPage() error {
	conn, stop, err := s.router.Connect(pageResponseBytes,
		grpc.ChainUnaryInterceptor(onlyReads, s.needsMap, s.answers.Unary, s.redactEvents), experimental.BufferPool(s.answers.Pool()))
	if err != nil {
		return err
	}
	options := s.pageOptions(conn)
	watching := monitor.Options{
		Conn: conn, Address: options.Address,
		LeadsDirectory: func() bool { return s.node != nil && s.node.LeaderEpoch(clusterv1.DirectoryGroup) != 0 },
	}
	if s.node != nil {
		watching.Record = s.history.Add
	}
	options.Monitor = monitor.New(watching)
	s.metrics.MustRegister(options.Monitor)
	page := statuspage.New(options)
	s.page.Store(page)
	s.background.Go(func() {
		var loops sync.WaitGroup
		loops.Go(func() { page.Run(s.streams) })
		options.Monitor.Run(s.streams)
		loops.Wait()
		stop()
	})
	return nil
}

func (s *server) pageOptions(conn *grpc.ClientConn) statuspage.Options {
	options := statuspage.Options{
		Conn: conn, Process: "router", Version: build.Read().Version, Settings: s.inForce, Log: s.log.Named("page"),
		Prefix: s.settings.PathPrefix, Commands: s.commands,
		// With access control enabled, only callers with the read role get as far as the page, so it may show them everything.
		Public: s.security.rolesEnabled() || s.settings.PageDetails == config.PageDetailsEverybody,
	}
	if s.node != nil {
		options.Process, options.Address = "node "+output.Short(s.node.ID()), s.ports.nodeAdvertised
	} else {
		options.Address = dialable(s.ports.public.Addr())
	}
	return options
}

// onlyReads keeps the invariant page-is-read-only: the page can call only what the role read allows.
func onlyReads(ctx context.Context, request any, call *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if role, _ := access.MethodRole(call.FullMethod); role != access.Read {
		return nil, status.Errorf(codes.PermissionDenied, "the status page is read-only, and may not call %s", call.FullMethod)
	}
	return handler(ctx, request)
}

// needsMap is an interceptor that fails a call immediately if there is no range map yet, and reports why. Without this interceptor,
// the router would make the call wait for a map.
func (s *server) needsMap(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if s.routerMap() == nil {
		if err := s.ready(); err != nil {
			return nil, status.Error(codes.Unavailable, err.Error())
		}
	}
	return handler(ctx, request)
}

// servePage serves the status page. While the process is still opening its store, it lists the other endpoints instead.
func (s *server) servePage(w http.ResponseWriter, r *http.Request) {
	if page := s.page.Load(); page != nil {
		page.ServeHTTP(w, r)
		return
	}
	w.Header().Set("Refresh", "2")
	fmt.Fprint(w, "Skerry is starting\n\n/healthz\n/readyz\n/metrics\n/buildinfo\n/debug/pprof/\n")
}

// workers lists the compaction workers that poll the router. The node may call it before the router exists.
func (s *server) workers() []*nodev1.Worker {
	if s.page.Load() == nil {
		return nil
	}
	return s.router.Workers()
}

// processStart approximates the start of the process.
var processStart = time.Now()

// describeActivity adds the process's resources and failed calls to the node's activity. It reads the limits anew, because they can change.
func (s *server) describeActivity(a *nodev1.ActivityResponse) {
	root := os.DirFS("/")
	a.Uptime, a.CpuQuota, a.MemoryBytes = int64(time.Since(processStart)), cgroup.CPUs(root), uint64(cgroup.AnonymousBytes(root))
	if limit, limited := cgroup.Find(root); limited {
		a.MemoryBytes, a.MemoryLimitBytes = uint64(limit.Used()), uint64(limit.Bytes)
	} else if a.MemoryBytes > 0 { // Without /proc, neither the usage nor the machine's memory is known.
		a.MemoryLimitBytes = uint64(limit.Bytes)
	}
	a.Resources = resources(root, s.settings.DataDir)
	a.CpuPressure = cgroup.CPUPressure(root)
	if a.Tenants != nil {
		a.Tenants.Window = min(a.Tenants.Window, a.Uptime)
	}
	for _, limit := range a.GetTenantSettings().GetSettings() {
		at := slices.IndexFunc(s.settings.InForce, func(setting config.InForce) bool { return "-"+setting.Name == limit.Source })
		if at >= 0 {
			limit.Source += " (" + s.settings.InForce[at].From + ")"
		}
	}
	if s.page.Load() != nil { // The page is stored after the router, so the router exists now.
		a.CallFailures = s.router.CallFailures()
	}
}
