package flamegraphs

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/harness/testworker"
	"github.com/skerrydb/skerry/internal/harness/testworker/release"
	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/proto/adaptiveplacement"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// This is the shape large of skerry bench. A segment-writer has four shards by default, and a service sends 3 KB/s.
const (
	fleetTenants, fleetServices, fleetSkew = 2000, 20_000, 0.7
	fleetShards, fleetWriters              = 32, 8
	// A push has a table of profiles. The rest is its series and symbols.
	pushBytes, tableBytes = 45_000, 6000
	flushInterval         = 500 * time.Millisecond
	turns                 = int(pushInterval / flushInterval)
)

// BenchmarkSimulatedRequests counts the objects of a deployment that is too large for one machine. The metastores are
// real, and run in real time. Simulated senders follow their placement rules, and simulated workers do their jobs.
func BenchmarkSimulatedRequests(b *testing.B) {
	var figures table
	for names := range slices.Chunk(strings.Split(*sideNames, ","), *atOnce) {
		var fleets []*fleet
		for _, name := range names {
			fleets = append(fleets, newFleet(startSide(b, name)))
		}
		var running sync.WaitGroup
		ctx, stop := context.WithCancel(b.Context())
		for _, f := range fleets {
			running.Go(func() { f.send(ctx) })
			running.Go(func() { f.work(ctx) })
		}
		retry.Pause(ctx, *warmUp)
		for _, f := range fleets {
			f.writes.puts.Store(0)
			for shard := range f.pushes {
				f.pushes[shard].Store(0)
			}
		}
		retry.Pause(ctx, *duration)
		stop()
		running.Wait()
		for _, f := range fleets {
			f.report(&figures)
			f.checkTotals()
		}
	}
	figures.print(*sideNames)
}

type sender struct{ tenant, service string }

type fleet struct {
	*side
	// senders lists the services that are in each segment of a push interval.
	senders [turns][]sender
	pushes  [fleetShards]atomic.Int64
	// sent has the bytes of each tenant.
	sent map[string]uint64
	// footers stands in for the bucket.
	footers release.Footers
}

func newFleet(s *side) *fleet {
	f, random, sum := &fleet{side: s, sent: map[string]uint64{}}, rand.New(rand.NewPCG(1, 1)), 0.0
	weight := func(rank int) float64 { return math.Pow(float64(rank+1), -fleetSkew) }
	for rank := range fleetTenants {
		sum += weight(rank)
	}
	for rank := range fleetTenants {
		for n := range int(math.Round(weight(rank) / sum * fleetServices)) {
			turn := &f.senders[random.IntN(turns)]
			*turn = append(*turn, sender{tenantName(rank), serviceName(n)})
		}
	}
	return f
}

// shard chooses as distributors do: a tenant has adjacent shards, and a light service one of those. Only the hash differs.
func (s sender) shard(rule *adaptiveplacement.DatasetPlacement) uint64 {
	width := rule.GetTenantShardLimit()
	if width == 0 || width > fleetShards {
		width = fleetShards
	}
	return (xxhash.Sum64String(s.tenant)%fleetShards + xxhash.Sum64String(s.service)%width) % fleetShards
}

func (f *fleet) send(ctx context.Context) {
	var rules map[string]*adaptiveplacement.DatasetPlacement
	var adds sync.WaitGroup
	defer adds.Wait()
	// Distributors use their own flag until there are rules, which Pyroscope's metastore writes only after five minutes.
	fixed := &adaptiveplacement.DatasetPlacement{}
	_, _ = fmt.Sscanf(f.name, "pyroscope-%d", &fixed.TenantShardLimit) // The other sides have no such flag.
	f.start = time.Now()
	for turn := 0; retry.Pause(ctx, time.Until(f.start.Add(time.Duration(turn)*flushInterval))); turn++ {
		if turn%turns == 0 {
			rules = f.rules()
		}
		shards := map[uint64][]sender{}
		for _, s := range f.senders[turn%turns] {
			shard := s.shard(cmp.Or(rules[s.tenant+"/"+s.service], fixed))
			shards[shard] = append(shards[shard], s)
			f.sent[s.tenant] += pushBytes
			f.pushes[shard].Add(1)
		}
		for shard, senders := range shards {
			adds.Go(func() {
				f.writes.puts.Add(1)
				request := &metastorev1.AddBlockRequest{Block: segmentOf(shard, senders)}
				if err := f.footers.Put(request.Block); err != nil {
					f.b.Errorf("%s: %v", f.name, err)
				}
				if _, err := metastorev1.NewIndexServiceClient(f.conn).AddBlock(f.b.Context(), request); err != nil {
					f.b.Errorf("%s: %v", f.name, err)
				}
			})
		}
	}
}

func segmentOf(shard uint64, senders []sender) *metastorev1.BlockMeta {
	now := time.Now().UnixMilli()
	block := &metastorev1.BlockMeta{
		FormatVersion: 1, Id: ulid.Make().String(), Shard: uint32(1 + shard), MinTime: now, MaxTime: now,
		Size: uint64(len(senders)) * pushBytes, StringTable: []string{""},
	}
	ref := func(text string) int32 {
		if !slices.Contains(block.StringTable, text) {
			block.StringTable = append(block.StringTable, text)
		}
		return int32(slices.Index(block.StringTable, text))
	}
	block.CreatedBy = ref(fmt.Sprint("segment-writer-", shard%fleetWriters))
	for _, s := range senders {
		block.Datasets = append(block.Datasets, &metastorev1.Dataset{
			Tenant: ref(s.tenant), Name: ref(s.service), MinTime: now, MaxTime: now, Size: pushBytes,
			TableOfContents: []uint64{0, tableBytes, tableBytes}, Labels: []int32{1, ref("service_name"), ref(s.service)},
		})
	}
	return block
}

func (f *fleet) work(ctx context.Context) {
	jobs := testworker.Jobs[struct{}]{}
	for retry.Pause(ctx, 100*time.Millisecond) {
		response, err := metastorev1.NewCompactionServiceClient(f.conn).PollCompactionJobs(f.b.Context(), jobs.Poll(200))
		if err != nil {
			continue // The next poll repeats the reports.
		}
		granted, _ := jobs.Follow(response)
		var running sync.WaitGroup
		for _, job := range granted {
			running.Go(func() { f.compact(job) })
		}
		running.Wait()
	}
}

func (f *fleet) compact(job *testworker.Job[struct{}]) {
	var err error
	job.Result, err = release.Worker{Bucket: &f.footers}.Run(f.b.Context(), job.CompactionJob,
		func(task release.Task) ([]*metastorev1.BlockMeta, error) {
			blocks := task.Merge(job.Token, true)
			f.writes.puts.Add(int64(len(blocks)))
			return blocks, f.footers.Put(blocks...)
		})
	if err != nil {
		f.b.Errorf("%s: %v", f.name, err)
	}
	for _, tombstone := range job.Tombstones {
		f.footers.Clean(tombstone)
	}
}

func (f *fleet) report(t *table) {
	t.add("PUTs per second", float64(f.writes.puts.Load())/duration.Seconds())
	// Distributors shuffle the shards over the segment-writers, so the balance is a matter of chance.
	var busiest []float64
	for random := rand.New(rand.NewPCG(1, 1)); len(busiest) < 100; {
		writers, sum := make([]float64, fleetWriters), 0.0
		for place, shard := range random.Perm(fleetShards) {
			writers[place%fleetWriters] += float64(f.pushes[shard].Load())
			sum += float64(f.pushes[shard].Load())
		}
		busiest = append(busiest, slices.Max(writers)/sum*fleetWriters)
	}
	slices.Sort(busiest)
	t.add("busiest segment-writer over the mean: median shuffle", busiest[49])
	t.add("the same: 95th of 100 shuffles", busiest[94])
}

func (f *fleet) checkTotals() {
	for rank := 0; rank < fleetTenants; rank += 10 {
		tenant, bytes := tenantName(rank), uint64(0)
		response, err := metastorev1.NewMetadataQueryServiceClient(f.conn).QueryMetadata(f.b.Context(), &metastorev1.QueryMetadataRequest{
			TenantId: []string{tenant}, StartTime: f.start.UnixMilli() - 1, EndTime: time.Now().UnixMilli(), Query: "{}",
		})
		check(f.b, err)
		for _, block := range response.Blocks {
			for _, d := range block.Datasets {
				bytes += d.Size
			}
		}
		if bytes != f.sent[tenant] {
			f.b.Errorf("%s: %s has %d bytes, want %d", f.name, tenant, bytes, f.sent[tenant])
		}
	}
}
