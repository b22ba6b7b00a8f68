// Package monitor watches the whole cluster from one process. On the directory's leader it records findings and
// operations as events, and exports the sizes of the largest tenants. The status page shows its survey and its count.
package monitor

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/base/findings"
	"github.com/skerrydb/skerry/internal/netfault"
	diagnosis "github.com/skerrydb/skerry/planner/doctor"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// CallTimeout is the timeout of concurrent calls. It exceeds the 2 s that routers wait for a node or a group.
const CallTimeout = 2500 * time.Millisecond

// Options connect a monitor with its process.
type Options struct {
	// Conn is a connection to the router of this process, and Address names that router in findings.
	Conn    grpc.ClientConnInterface
	Address string
	// LeadsDirectory reports whether this process leads the directory.
	LeadsDirectory func() bool
	// Record adds an event to the history. It is nil in a process without a node.
	Record func(*nodev1.Event)
}

// Monitor is the collector of the tenants' metrics. Its Run method must be running.
type Monitor struct {
	options   Options
	admin     adminv1.AdminServiceClient
	inventory inventory
}

// New returns a monitor. It makes no gRPC calls.
func New(options Options) *Monitor {
	m := &Monitor{options: options, admin: adminv1.NewAdminServiceClient(options.Conn)}
	m.inventory.wanted = make(chan struct{}, 1)
	return m
}

// Run records events, and counts tenants when a page or a scrape asks for them. It returns when the context ends.
func (m *Monitor) Run(ctx context.Context) {
	var loops sync.WaitGroup
	loops.Go(func() { m.watchCluster(ctx) })
	m.countTenants(ctx)
	loops.Wait()
}

// Survey makes the same calls as skerry doctor, but concurrently and only once.
func Survey(ctx context.Context, admin adminv1.AdminServiceClient, router string) diagnosis.Survey {
	status := Call(ctx, admin.Status, &adminv1.StatusRequest{Probe: true})
	state := Call(ctx, admin.ClusterState, &adminv1.ClusterStateRequest{})
	letters := Call(ctx, admin.GetDLQStatus, &adminv1.GetDLQStatusRequest{})
	transfers := Call(ctx, admin.TransferStatus, &adminv1.TransferStatusRequest{Limit: findings.LateOutboxes})
	compaction := Call(ctx, admin.CompactionStatus, &adminv1.CompactionStatusRequest{Limit: 1})
	activity := Call(ctx, admin.GetActivity, &nodev1.ActivityRequest{})
	s := diagnosis.Survey{Router: router}
	var err error
	s.Status, err = status()
	if err != nil {
		// The router of this process fails the Status call only while it has not received a range map from any cluster.
		s.StatusFailure = &diagnosis.Failure{NoCluster: ErrorText(err)}
		return s
	}
	response, err := state()
	if err != nil {
		s.StateFailure = &diagnosis.Failure{Cause: ErrorText(err)}
	}
	s.State = response.GetState()
	// Errors are ignored here, because nodes and groups that do not respond are reported by separate findings.
	s.DeadLetters, _ = letters()
	s.Transfers, _ = transfers()
	s.Compaction, _ = compaction()
	s.Activity, _ = activity()
	s.BucketFaults = findings.BucketFaults(s.DeadLetters.GetNodes())
	return s
}

// ErrorText describes a failed call for an operator.
func ErrorText(err error) string {
	s := status.Convert(err)
	if s.Code() == codes.DeadlineExceeded || errors.Is(err, context.DeadlineExceeded) {
		return "no response in time; a group may have lost its quorum, or its nodes are overloaded"
	}
	return netfault.Plain(s.Message())
}

// Call starts a gRPC call in the background, and returns a function that waits for its result.
func Call[Request, Response any](
	ctx context.Context, method func(context.Context, Request, ...grpc.CallOption) (Response, error), request Request,
) func() (Response, error) {
	var response Response
	var err error
	var running sync.WaitGroup
	running.Go(func() { response, err = method(ctx, request) })
	return func() (Response, error) {
		running.Wait()
		return response, err
	}
}
