// Package demoload is the data and the clients of skerry demo. The test of a healthy cluster runs the same load.
//
// Only the Skerry command and its tests need this package.
package demoload

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/skerrydb/skerry/bench/pace"
	"github.com/skerrydb/skerry/bench/scenario"
	"github.com/skerrydb/skerry/internal/retry"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/proto/selector"
)

const (
	// These are the mean rates in calls per second. The poll rate applies to each worker.
	addRate, queryRate, pollRate = 15, 5, 0.5
	// The rates of adds and queries swing around their means with these periods.
	addPeriod, queryPeriod = 4 * time.Minute, 150 * time.Second

	workerSlots  = 8
	importBlocks = 1000
	callTimeout  = 10 * time.Second
	// Run returns an error if all adds or all queries fail for this long.
	outageLimit = time.Minute
)

// Load is the demo's clients: a segment writer, a querier, and one compaction worker for each connection.
type Load struct {
	data  *data
	conns []*grpc.ClientConn
	// latest is the segment that was added last. Queries select the services in this segment, so busy tenants are queried the most.
	latest   atomic.Pointer[metastorev1.BlockMeta]
	draining atomic.Bool
}

// New prepares clients for the given addresses. The caller must call Close.
func New(addresses []string) (*Load, error) {
	data, err := newData()
	if err != nil {
		return nil, err
	}
	l := &Load{data: data}
	l.latest.Store(data.segment())
	for _, address := range addresses {
		conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
		if err != nil {
			l.Close()
			return nil, err
		}
		l.conns = append(l.conns, conn)
	}
	return l, nil
}

// Close closes the connections.
func (l *Load) Close() {
	for _, conn := range l.conns {
		conn.Close()
	}
}

func (l *Load) anyConn() *grpc.ClientConn { return l.conns[rand.IntN(len(l.conns))] }

// AddHistory imports the blocks of the last day. Imports do not count as AddBlock calls, so they leave no spike in the status page's
// chart.
func (l *Load) AddHistory(ctx context.Context) error {
	for blocks := range slices.Chunk(l.data.history(), importBlocks) {
		request := &adminv1.ImportBlocksRequest{}
		for _, block := range blocks {
			encoded, err := block.MarshalVT()
			if err != nil {
				return err
			}
			request.Blocks = append(request.Blocks, encoded)
		}
		err := retry.Transient(ctx, callTimeout, func() error {
			_, err := adminv1.NewAdminServiceClient(l.anyConn()).ImportBlocks(ctx, request)
			return err
		})
		if err != nil {
			return fmt.Errorf("cannot load the generated data: %w", err)
		}
	}
	return nil
}

// Run keeps adding, querying and compacting until ctx ends or one of the three fails. It returns the reason,
// which is scenario.ErrForeignData if real data has arrived.
func (l *Load) Run(ctx context.Context) error {
	clients, ctx := errgroup.WithContext(ctx)
	clients.Go(func() error { return l.AddAndQuery(ctx) })
	clients.Go(func() error { return l.Compact(ctx) })
	return clients.Wait()
}

// AddAndQuery is Run without the workers.
func (l *Load) AddAndQuery(ctx context.Context) error {
	clients, ctx := errgroup.WithContext(ctx)
	clients.Go(func() error { return repeat(ctx, "AddBlock calls", addRate, addPeriod, l.addSegment) })
	clients.Go(func() error { return repeat(ctx, "queries", queryRate, queryPeriod, l.query) })
	return clients.Wait()
}

// repeat makes calls at a rate that swings by 30 % around its mean. It tolerates failures that last less than outageLimit.
func repeat(ctx context.Context, name string, rate float64, period time.Duration, call func(context.Context) error) error {
	start, succeeded := time.Now(), time.Now()
	for {
		swing := 1 + 0.3*math.Sin(2*math.Pi*float64(time.Since(start))/float64(period))
		next := time.After(time.Duration(float64(time.Second) / (rate * swing)))
		if err := call(ctx); err == nil {
			succeeded = time.Now()
		} else if time.Since(succeeded) > outageLimit {
			return fmt.Errorf("all %s have failed for %s: %w", name, outageLimit, err)
		}
		select {
		case <-next:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (l *Load) addSegment(ctx context.Context) error {
	segment := l.data.segment()
	l.latest.Store(segment)
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return retry.Transient(ctx, callTimeout, func() error {
		_, err := metastorev1.NewIndexServiceClient(l.anyConn()).AddBlock(ctx, &metastorev1.AddBlockRequest{Block: segment})
		return err
	})
}

// queryWindows are the time ranges that queries choose from. Most dashboards show recent data.
var queryWindows = []time.Duration{5 * time.Minute, 15 * time.Minute, 15 * time.Minute, time.Hour, time.Hour, 6 * time.Hour}

func (l *Load) query(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	segment, now := l.latest.Load(), time.Now()
	dataset := segment.GetDatasets()[0]
	tenant, service := segment.StringAt(dataset.GetTenant()), segment.StringAt(dataset.GetName())
	start := now.Add(-queryWindows[rand.IntN(len(queryWindows))])
	request := selector.FrontendRequest([]string{tenant}, start.UnixMilli(), now.UnixMilli(), service)
	_, err := metastorev1.NewMetadataQueryServiceClient(l.anyConn()).QueryMetadata(ctx, request)
	return err
}

// Compact runs the benchmarks' compaction workers, which merge metadata and touch no objects.
func (l *Load) Compact(ctx context.Context) error {
	var conns []grpc.ClientConnInterface
	for _, conn := range l.conns {
		conns = append(conns, conn)
	}
	session, err := scenario.New(l.data.generator, conns, callTimeout, 0)
	if err != nil {
		return err
	}
	polls := pace.Options{Callers: len(conns), Rate: pollRate * float64(len(conns)), Stop: func() bool { return ctx.Err() != nil }}
	_, _, err = session.Compact(ctx, scenario.CompactOptions{Slots: workerSlots, Merges: true, Draining: &l.draining}, polls)
	return err
}

// Drain makes Compact return once its workers have reported their jobs, as Pyroscope's do when they shut down.
func (l *Load) Drain() { l.draining.Store(true) }
