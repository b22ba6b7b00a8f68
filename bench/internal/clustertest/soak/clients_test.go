package soak

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/harness/testworker/release"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// There are two kinds of tenant: one with a long retention period, and one with a short one.
const (
	lasting = "lasting"
	brief   = "brief"
)

const (
	tenants = 4 // number of tenants of each kind
	// Each tenant has 16 services, and one segment holds 4 of them. This is enough data to fill and flush the Raft log's memtable
	// several times an hour.
	services, servicesEach = 16, 4
	shards                 = 4 // per kind of tenant; the kinds use separate shards, because a job needs blocks of similar age
	// One in deadLetterEach segments is left in the object store as a dead letter.
	deadLetterEach = 50

	callTimeout = 10 * time.Second
	// How long a call is retried. The soak injects no faults, but the machine may be busy.
	retryTimeout = 2 * time.Minute
)

func tenantOf(kind string, n int) string { return fmt.Sprintf("%s-%d", kind, n) }

// clients use the public API as Pyroscope's components do, until their context ends.
type clients struct {
	conns   []*grpc.ClientConn
	objects release.Folder
	next    atomic.Uint64

	mu     sync.Mutex
	counts map[string]int
	failed []string
}

func newClients(addresses []string, objects string) (*clients, error) {
	c := &clients{objects: release.Folder(objects), counts: map[string]int{}}
	for _, address := range addresses {
		conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(100<<20)))
		if err != nil {
			c.close()
			return nil, err
		}
		c.conns = append(c.conns, conn)
	}
	return c, nil
}

func (c *clients) close() {
	for _, conn := range c.conns {
		conn.Close()
	}
}

func (c *clients) run(ctx context.Context, rate float64) {
	var running sync.WaitGroup
	each := func(pause time.Duration, do func(context.Context, int) error) {
		running.Go(func() {
			ticks := time.NewTicker(pause)
			defer ticks.Stop()
			for n := 0; ; n++ {
				select {
				case <-ctx.Done():
					return
				case <-ticks.C:
				}
				if err := do(ctx, n); err != nil && ctx.Err() == nil {
					c.fault(err)
				}
			}
		})
	}
	pause := time.Duration(float64(2*time.Second) / rate) // two writers share the rate
	each(pause, func(ctx context.Context, n int) error { return c.write(ctx, n, lasting, 1, 0) })
	each(pause, func(ctx context.Context, n int) error {
		// Write segments that are dated 8 to 19 hours ago, in partitions that have already ended. These segments are past their
		// retention period when they arrive.
		return c.write(ctx, n, brief, 1+shards, 8*time.Hour+time.Duration(time.Now().Minute()%12)*time.Hour)
	})
	each(time.Second, c.read)
	each(20*time.Second, c.approveRetention)
	for range 2 {
		w := &worker{clients: c, jobs: map[string]*heldJob{}}
		each(2*time.Second, func(ctx context.Context, _ int) error { return w.turn(ctx) })
	}
	running.Wait()
}

// approveRetention approves all deletions that are waiting for approval.
func (c *clients) approveRetention(ctx context.Context, _ int) error {
	return c.call(ctx, "approve", func(ctx context.Context, conn *grpc.ClientConn) error {
		admin := adminv1.NewAdminServiceClient(conn)
		plans, err := admin.PlanRetention(ctx, &adminv1.PlanRetentionRequest{Limit: 1})
		if err != nil {
			return err
		}
		for _, group := range plans.GetGroups() {
			for _, question := range group.GetPlan().GetQuestions() {
				approval := &raftlogv1.RetentionApproval{Period: question.GetPeriod(), Until: question.GetUntil()}
				request := &adminv1.ApproveRetentionRequest{GroupIds: []uint64{group.GetGroupId()}, Approval: approval}
				if _, err := admin.ApproveRetention(ctx, request); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// call retries a call at one address after another.
func (c *clients) call(ctx context.Context, kind string, do func(context.Context, *grpc.ClientConn) error) error {
	patient, cancel := context.WithTimeout(ctx, retryTimeout)
	defer cancel()
	for {
		limited, cancel := context.WithTimeout(patient, callTimeout)
		err := do(limited, c.conns[c.next.Add(1)%uint64(len(c.conns))])
		cancel()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		c.count(kind + " " + status.Code(err).String())
		switch status.Code(err) {
		case codes.OK:
			return nil
		case codes.Unavailable, codes.DeadlineExceeded, codes.ResourceExhausted:
		default:
			return fmt.Errorf("%s: %w", kind, err)
		}
		select {
		case <-patient.Done():
			return fmt.Errorf("%s failed for %v: %w", kind, retryTimeout, err)
		case <-time.After(200 * time.Millisecond):
		}
	}
}

func (c *clients) count(what string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.counts[what]++
}

func (c *clients) outcomes() map[string]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.counts)
}

const faultsShown = 20

func (c *clients) fault(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.failed) < faultsShown {
		c.failed = append(c.failed, time.Now().Format(time.TimeOnly)+": "+err.Error())
	}
}

func (c *clients) faults() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.failed[:len(c.failed):len(c.failed)]
}

// write adds a segment with data of all tenants of one kind, or leaves it as a dead letter.
func (c *clients) write(ctx context.Context, n int, kind string, firstShard int, age time.Duration) error {
	block := segment(n, kind, uint32(firstShard+n%shards), time.Now().Add(-age))
	if err := c.objects.Put(block); err != nil {
		return err
	}
	if n%deadLetterEach == deadLetterEach-1 {
		content, err := block.MarshalVT()
		if err != nil {
			return err
		}
		c.count("dead letters")
		letter := blockobject.DeadLetterOf("", block.GetShard(), 0, ulid.MustParse(block.GetId()))
		return c.objects.Write(letter.Name(), content)
	}
	return c.call(ctx, "add", func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := metastorev1.NewIndexServiceClient(conn).AddBlock(ctx, &metastorev1.AddBlockRequest{Block: block})
		return err
	})
}

func segment(n int, kind string, shard uint32, at time.Time) *metastorev1.BlockMeta {
	ms := at.UnixMilli()
	block := &metastorev1.BlockMeta{
		FormatVersion: 1, Id: ulid.MustNew(uint64(ms), rand.Reader).String(), Shard: shard, MinTime: ms - 500, MaxTime: ms,
		StringTable: []string{"", "writer", "service_name", "__profile_type__", "process_cpu:cpu:nanoseconds:cpu:nanoseconds"}, CreatedBy: 1,
	}
	for tenant := range tenants {
		owner := int32(len(block.StringTable))
		block.StringTable = append(block.StringTable, tenantOf(kind, tenant))
		for service := range servicesEach {
			name := int32(len(block.StringTable))
			block.StringTable = append(block.StringTable, fmt.Sprintf("service-%d-of-%d", (n*servicesEach+service)%services, tenant))
			block.Datasets = append(block.Datasets, &metastorev1.Dataset{
				Tenant: owner, Name: name, MinTime: block.MinTime, MaxTime: ms, Size: 1000, Labels: []int32{2, 2, name, 3, 4},
			})
			block.Size += 1000
		}
	}
	return block
}

// read sends the queries of a user who looks at the last half hour.
func (c *clients) read(ctx context.Context, n int) error {
	tenant, end := tenantOf(lasting, n%tenants), time.Now()
	start := end.Add(-30 * time.Minute)
	switch n % 4 {
	case 0:
		return c.call(ctx, "labels", func(ctx context.Context, conn *grpc.ClientConn) error {
			_, err := metastorev1.NewMetadataQueryServiceClient(conn).QueryMetadataLabels(ctx, &metastorev1.QueryMetadataLabelsRequest{
				TenantId: []string{tenant}, StartTime: start.UnixMilli(), EndTime: end.UnixMilli(), Query: "{}", Labels: []string{"service_name"},
			})
			return err
		})
	case 1:
		return c.call(ctx, "tenant", func(ctx context.Context, conn *grpc.ClientConn) error {
			_, err := metastorev1.NewTenantServiceClient(conn).GetTenant(ctx, &metastorev1.GetTenantRequest{TenantId: tenant})
			return err
		})
	case 2: // query all time
		start, end = time.Unix(0, 0), time.UnixMilli(math.MaxInt32*1000)
	}
	return c.call(ctx, "query", func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := metastorev1.NewMetadataQueryServiceClient(conn).QueryMetadata(ctx, &metastorev1.QueryMetadataRequest{
			TenantId: []string{tenant}, StartTime: start.UnixMilli(), EndTime: end.UnixMilli(), Query: `{service_name=~"service-1.*"}`, Labels: []string{"service_name"},
		})
		return err
	})
}
