package shardgroup_test

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/internal/harness/testworker"
	"github.com/skerrydb/skerry/internal/harness/testworker/release"
	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/schedule"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
	"github.com/skerrydb/skerry/statemachine"
)

var (
	fleetSeed   = flag.Uint64("fleet.seed", 1, "seed of TestFleet's workers; 0 for another one each time")
	fleetBlocks = flag.Int("fleet.blocks", 100, "blocks that TestFleet adds")
)

var fleetTenants = []string{"anna", "bert", "carl"}

// fleet simulates compaction workers that crash, report late and report twice. It also runs writers, and readers that verify
// their results, on three nodes with changing leaders.
type fleet struct {
	*testing.T
	cl      *cluster
	m       *clusterv1.Map
	footers release.Footers

	mu     sync.Mutex
	added  map[string]bool // the source blocks whose AddBlock was acknowledged
	tokens map[uint64]string
	real   fleetTimes
	stats  struct{ jobs, lost, crashed, stopped, late, repeated, bad, reads int }

	// calm is set once all blocks are added. Workers then stop injecting faults.
	calm atomic.Bool
}

// quick returns a planner configuration with shortened durations.
func quick() schedule.Config {
	config := schedule.Defaults()
	config.Compaction.Levels = []compaction.Level{{BlocksMax: 20, AgeMax: 100 * time.Millisecond},
		{BlocksMax: 10, AgeMax: 200 * time.Millisecond}, {BlocksMax: 10, AgeMax: 300 * time.Millisecond}}
	config.Compaction.TombstoneDelay, config.Compaction.TombstoneRide = 500*time.Millisecond, 100*time.Millisecond
	config.Lease = 400 * time.Millisecond
	config.GiveUpAfter = 100 * time.Millisecond
	config.BackoffMin, config.BackoffMax = 20*time.Millisecond, 200*time.Millisecond
	config.AttemptsMax = 0
	return config
}

// A fleet of workers compacts everything, despite failures of workers and leaders. Each source block is replaced once, queries always
// find its data exactly once, no job token is issued twice, and all replicas end in the same state.
func TestFleet(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		seed := *fleetSeed
		if seed == 0 {
			seed = rand.Uint64()
		}
		t.Logf("seed %d", seed)
		clocks := &fleetClocks{}
		cl.foundByOptions(3, 1, peerless, func(o *shardgroup.Options) {
			o.Compaction, o.ClockOff, o.HeartbeatInterval = quick(), clocks.next(), 100*time.Millisecond
		})
		f := &fleet{
			T: t, cl: cl, m: rangeMapSoon(t, cl.node("a")), added: map[string]bool{}, tokens: map[uint64]string{},
			real: fleetTimes{leases: map[string]time.Time{}, completed: map[string]time.Time{}},
		}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var others, writers sync.WaitGroup
		for id, version := range []release.Version{release.V25, release.V25, release.V25, release.V22} {
			others.Go(func() { f.work(ctx, version, rand.New(rand.NewPCG(seed, uint64(id)))) })
		}
		others.Go(func() { f.read(ctx, rand.New(rand.NewPCG(seed, 100))) })
		for id := range 2 {
			writers.Go(func() { f.write(ctx, id, rand.New(rand.NewPCG(seed, 200+uint64(id)))) })
		}
		disturbing, calm := context.WithCancel(ctx)
		var transfers int
		others.Go(func() { transfers = f.transfer(disturbing) })
		others.Go(func() { clocks.disturb(disturbing, rand.New(rand.NewPCG(seed, 300))) })
		writers.Wait()
		pace(ctx, 2*time.Second) // keep injecting faults for a while without new blocks
		calm()
		f.calm.Store(true)
		wait.For(t, "the end of compaction", func() bool {
			got := compactionStatus(t, cl.node("a"))
			return len(got.GetLevels()) == 0 && got.GetTombstones() == 0 && waitingTransfers(t, cl.node("a"), dataGroup) == 0
		})
		stop()
		others.Wait()
		f.finish()
		t.Logf("%d transfers of leadership, %+v, %d tokens", transfers, f.stats, len(f.tokens))
		// The number of faults in a short run depends on goroutine scheduling, so require only a few.
		if s := f.stats; transfers == 0 || s.crashed+s.late+s.repeated+s.bad+s.lost < 5 || s.reads < 5 {
			t.Error("too little happened to tell anything")
		}
	})
}

// write adds segments, and blocks of tenants.
func (f *fleet) write(ctx context.Context, id int, random *rand.Rand) {
	for n := range *fleetBlocks / 2 {
		serial := 2*n + id
		shard := uint32(1 + random.IntN(2))
		block := testBlock(serial, "", shard, 0, fleetTenants[:1+random.IntN(3)]...)
		if random.IntN(2) == 0 {
			block = testBlock(serial, fleetTenants[random.IntN(3)], shard, 1)
		}
		if err := f.footers.Put(block); err != nil {
			f.Error(err)
		}
		for ctx.Err() == nil {
			call, cancel := context.WithTimeout(ctx, 2*time.Second)
			_, err := f.cl.node(trio[random.IntN(3)]).Service().AddBlock(call, addRequest(f, f.m, proto.CloneOf(block)))
			cancel()
			if err == nil {
				break
			}
			f.transient("add", err)
			pace(ctx, time.Millisecond)
		}
		f.mu.Lock()
		for _, dataset := range block.GetDatasets() {
			f.added[block.StringAt(dataset.GetLabels()[4])] = true
		}
		f.mu.Unlock()
		pace(ctx, time.Duration(random.IntN(20))*time.Millisecond)
	}
}

// transient fails the test unless the error is retryable.
func (f *fleet) transient(what string, err error) {
	switch status.Code(err) {
	case codes.OK, codes.Unavailable, codes.DeadlineExceeded, codes.Canceled:
	default:
		f.Errorf("%s: %v", what, err)
	}
}

// read checks query results. The data of each block that was acknowledged before the query must appear exactly once, and the data of any
// other block at most once.
func (f *fleet) read(ctx context.Context, random *rand.Rand) {
	for ctx.Err() == nil {
		f.mu.Lock()
		expected := make([]string, 0, len(f.added))
		for source := range f.added {
			expected = append(expected, source)
		}
		f.mu.Unlock()
		counts, err := sourcesFound(ctx, f.cl.node(trio[random.IntN(3)]), f.m, fleetTenants...)
		if err != nil {
			f.transient("query", err)
			pace(ctx, time.Millisecond)
			continue
		}
		f.check(expected, counts)
		pace(ctx, 10*time.Millisecond)
		f.mu.Lock()
		f.stats.reads++
		f.mu.Unlock()
	}
}

func (f *fleet) check(expected []string, counts map[string]int) {
	for _, source := range expected {
		if counts[source] != 1 {
			f.Errorf("%s was found %d times", source, counts[source])
		}
	}
	for source, n := range counts {
		if n > 1 {
			f.Errorf("%s was found %d times", source, n)
		}
	}
}

// transfer moves leadership until the context ends.
func (f *fleet) transfer(ctx context.Context) (transfers int) {
	for ctx.Err() == nil {
		leader, follower := f.cl.leader(dataGroup)
		if transfers%2 == 1 {
			follower = nextInTrio(follower)
		}
		if f.cl.handOver(dataGroup, leader, follower) == nil {
			transfers++
		}
		pace(ctx, 300*time.Millisecond)
	}
	return transfers
}

// The state of a held job is the number of polls until it is done.
type held = testworker.Job[int]

// work runs one worker, and its replacements after simulated crashes and shutdowns.
func (f *fleet) work(ctx context.Context, version release.Version, random *rand.Rand) {
	const slotsEach = 4
	jobs, slots := testworker.Jobs[int]{}, slotsEach
	var old []*metastorev1.CompactionJobStatusUpdate // updates that were already reported
	for ctx.Err() == nil {
		pace(ctx, time.Duration(10+random.IntN(40))*time.Millisecond)
		trouble := random.IntN(30)
		if f.calm.Load() {
			trouble = -1
		}
		switch trouble {
		case 0:
			f.count(&f.stats.crashed)
			clear(jobs)
		case 1:
			f.count(&f.stats.late)
			pace(ctx, 600*time.Millisecond) // longer than a lease
		case 2:
			if len(old) > 0 {
				f.count(&f.stats.repeated)
				f.poll(ctx, random, 0, old[random.IntN(len(old))])
			}
		case 5:
			f.count(&f.stats.stopped)
			version.Stop(jobs, func(job *held) bool { return job.State <= 1 })
			slots = 0
		}
		if len(jobs) == 0 {
			slots = slotsEach
		}
		for _, name := range slices.Sorted(maps.Keys(jobs)) {
			job := jobs[name]
			job.State--
			if job.State <= 0 && job.Result == nil {
				f.compact(ctx, version, random, job)
			}
		}
		request := jobs.Poll(slots)
		if trouble == 4 {
			f.spoil(request)
		}
		answer := f.poll(ctx, random, request.JobCapacity, request.StatusUpdates...)
		if answer == nil {
			continue // the next poll resends all updates
		}
		if trouble == 3 {
			f.count(&f.stats.lost) // pretend that the response was lost
			continue
		}
		granted, _ := jobs.Follow(answer)
		for _, job := range granted {
			job.State = 1 + random.IntN(3)
		}
		for _, update := range request.StatusUpdates {
			if update.GetStatus() == metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS {
				f.count(&f.stats.jobs)
				old = append(old, update)
			}
		}
	}
}

func (f *fleet) count(what *int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	*what++
}

// compact sets a job's result, unless its sources cannot be read now.
func (f *fleet) compact(ctx context.Context, version release.Version, random *rand.Rand, job *held) {
	worker := release.Worker{Version: version, Bucket: &f.footers}
	worker.Metastore = func(
		context.Context, *metastorev1.GetBlockMetadataRequest,
	) (*metastorev1.GetBlockMetadataResponse, error) {
		sources, err := sourcesOf(ctx, f, f.cl.node(trio[random.IntN(3)]), f.m, job.CompactionJob)
		return &metastorev1.GetBlockMetadataResponse{Blocks: sources}, err
	}
	var err error
	job.Result, err = runJob(ctx, worker, job.CompactionJob, &f.footers)
	f.transient("sources", err)
}

// spoil gives the results in a request a wrong level.
func (f *fleet) spoil(request *metastorev1.PollCompactionJobsRequest) {
	for _, update := range request.StatusUpdates {
		if len(update.GetCompactedBlocks().GetNewBlocks()) > 0 {
			f.count(&f.stats.bad)
			update.CompactedBlocks = proto.CloneOf(update.CompactedBlocks)
			update.CompactedBlocks.NewBlocks[0].CompactionLevel++
		}
	}
}

// poll tries one node after another, as the router does. It returns nil if no node responds.
func (f *fleet) poll(
	ctx context.Context, random *rand.Rand, capacity uint32, updates ...*metastorev1.CompactionJobStatusUpdate,
) *metastorev1.PollCompactionJobsResponse {
	first := random.IntN(3)
	sent := time.Now()
	f.reports(sent, updates)
	for turn := range 3 {
		call, cancel := context.WithTimeout(ctx, 2*time.Second)
		answer, err := f.cl.node(trio[(first+turn)%3]).Service().PollCompaction(call, pollRequest(capacity, updates...))
		cancel()
		if err != nil {
			f.transient("poll", err)
			continue
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		for i, job := range answer.GetPoll().GetCompactionJobs() {
			renewed := len(answer.GetPoll().GetAssignments()) - len(answer.GetPoll().GetCompactionJobs())
			token := answer.GetPoll().GetAssignments()[renewed+i].GetToken()
			if before, known := f.tokens[token]; known {
				f.Errorf("token %d of %s was handed out before, for %s", token, job.GetName(), before)
			}
			f.tokens[token] = job.GetName()
		}
		f.answered(sent, answer.GetPoll())
		if jobs := len(answer.GetPoll().GetCompactionJobs()); jobs > int(capacity)+int(answer.GetFreed()) {
			f.Errorf("%d jobs for %d slots and %d freed", jobs, capacity, answer.GetFreed())
		}
		return answer.GetPoll()
	}
	return nil
}

// finish checks the final state.
func (f *fleet) finish() {
	for _, node := range trio {
		counts := retried(f, func() (map[string]int, error) {
			return sourcesFound(f.Context(), f.cl.node(node), f.m, fleetTenants...)
		})
		if len(counts) != len(f.added) {
			f.Errorf("node %s finds %d sources, %d were added", node, len(counts), len(f.added))
		}
		for source := range f.added {
			if counts[source] != 1 {
				f.Errorf("%s was found %d times", source, counts[source])
			}
		}
	}
	// Compaction must have replaced every block that was added.
	query := everything(f.m)
	query.Tenants = fleetTenants
	answer := retried(f, func() (*nodev1.QueryBlocksResponse, error) {
		return f.cl.node("a").Service().QueryBlocks(f.Context(), query)
	})
	for serial := range *fleetBlocks {
		id := testBlock(serial, "", 1, 0, "anna").GetId()
		if slices.ContainsFunc(answer.GetBlocks(), func(b *nodev1.EncodedBlock) bool { return b.GetId() == id }) {
			f.Errorf("block %s was not replaced", id)
		}
	}
	wait.For(f, "replicas of the same state", func() bool {
		var states []string
		for _, node := range trio {
			at, err := f.cl.node(node).Read(f.Context(), dataGroup, statemachine.ReadStatus{})
			if err != nil {
				return false
			}
			hash, err := f.cl.node(node).Read(f.Context(), dataGroup, statemachine.ReadHash{})
			if err != nil {
				return false
			}
			states = append(states, fmt.Sprintf("%d %x", at.(statemachine.Status).Applied, hash))
		}
		return states[0] == states[1] && states[1] == states[2]
	})
}
