package sweeper

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
)

// This file draws the life of a tenant with a size limit, and records which of its bytes are new profiles. The judge is in
// sizes_judge_test.go.

const (
	blockInterval = 2 * time.Hour
	blockBytes    = 600 << 10
	// partitionBytes is the size of a partition without a surge or a merge.
	partitionBytes = 3 * blockBytes
	// A merge leaves this share of its sources' bytes.
	mergedShare = 0.6
)

var mergingAll = merging{enabled: true, datasetBytes: clusterv1.DefaultMergeDatasetBytes}

// part is one service's data in a block.
type part struct {
	service  string
	from, to time.Time
	// fresh are the bytes that may displace older data: new profiles, and what the judge has accepted. foreign is the rest.
	fresh, foreign float64
}

type worldBlock struct {
	id      string
	created time.Time
	level   uint32
	parts   []part
	// beforeRemoval means that the block was there when the limit removed something without an approval.
	beforeRemoval bool
}

func (b *worldBlock) partition() time.Time { return b.created.Truncate(retention.PartitionDuration) }

func (b *worldBlock) bytes() (sum float64) {
	for _, p := range b.parts {
		sum += p.fresh + p.foreign
	}
	return sum
}

func (b *worldBlock) meta() *metastorev1.BlockMeta {
	m := &metastorev1.BlockMeta{
		Id: b.id, Tenant: 1, Shard: 1, CompactionLevel: b.level, Size: uint64(b.bytes()),
		MinTime: b.parts[0].from.UnixMilli(), StringTable: []string{"", "a", "service_name"},
	}
	for _, p := range b.parts {
		name := int32(len(m.StringTable))
		size := uint64(p.fresh + p.foreign)
		m.StringTable = append(m.StringTable, p.service)
		m.MinTime = min(m.MinTime, p.from.UnixMilli())
		m.MaxTime = max(m.MaxTime, p.to.UnixMilli())
		m.Datasets = append(m.Datasets, &metastorev1.Dataset{
			Tenant: 1, Name: name, MinTime: p.from.UnixMilli(), MaxTime: p.to.UnixMilli(), Size: size,
			TableOfContents: []uint64{0, size, size}, Labels: []int32{1, 2, name},
		})
	}
	return m
}

// world is the tenant a, its clients, its workers and its operator.
type world struct {
	*sweptGroup
	random *rand.Rand
	blocks []*worldBlock
	story  []string
	judge

	// The clients send surge times as much until surgeEnds. Workers are away until workersReturn.
	surge                    float64
	surgeEnds, workersReturn time.Time
	// cutoffs has the time of the last deletion of the service search, in Unix milliseconds.
	cutoffs []uint64
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{random: rand.New(rand.NewPCG(seed, 0))}
	limit := uint64(20+w.random.IntN(60)) * partitionBytes
	w.sweptGroup = newSweptGroup(t, retention.Periods{Bytes: map[string]uint64{"a": limit}})
	w.merging = []merging{{}, mergingAll}[seed%2]
	w.fitted = w.now
	for age := time.Duration(limit/partitionBytes) - 1; age > 0; age-- {
		at := w.now.Add(-age * retention.PartitionDuration)
		w.put(at, 4, part{service: "cart", from: at, to: at, fresh: partitionBytes})
	}
	return w
}

func (w *world) limit() float64 { return float64(w.config.Periods.Bytes["a"]) }

func (w *world) say(format string, args ...any) {
	w.story = append(w.story, w.now.Format("Jan 2 15h: ")+fmt.Sprintf(format, args...))
}

func (w *world) put(created time.Time, level uint32, parts ...part) *worldBlock {
	b := &worldBlock{id: ulid.MustNewDefault(created).String(), created: created, level: level, parts: parts}
	w.apply(groups.Command{Kind: raftlogv1.Kind_KIND_ADD_BLOCK, Range: allTenants, Payload: b.meta()})
	w.blocks = append(w.blocks, b)
	return b
}

func (w *world) drop(b *worldBlock) {
	w.remove(b.id)
	w.blocks = slices.DeleteFunc(w.blocks, func(other *worldBlock) bool { return other == b })
}

// send adds the next block of the tenant's clients. The argument draws what is unusual about it.
func (w *world) send(draw int) {
	bytes := blockBytes * (0.9 + 0.2*w.random.Float64())
	if w.now.Before(w.surgeEnds) {
		bytes *= w.surge
	}
	cart := part{service: "cart", from: w.now.Add(-time.Minute), to: w.now, fresh: 0.8 * bytes}
	search := part{service: "search", from: cart.from, to: w.now, fresh: 0.2 * bytes}
	past := w.now.Add(-time.Duration(2+w.random.IntN(60)) * day)
	backfill := part{service: "batch", from: past, to: past, foreign: partitionBytes * (0.5 + 8*w.random.Float64())}
	calm := w.now.Sub(w.surgeEnds) > 9*day
	parts := []part{cart, search}
	switch {
	case draw < 8:
		w.say("a few profiles of a busy service are late")
		parts[0].from = past
		if w.now.Sub(w.surgeEnds) < retention.PartitionDuration {
			w.doubtProfiles() // The block looks exactly like a backfill.
		}
	case draw < 12:
		w.say("a small service is late")
		parts = append(parts, part{service: "laptop", from: past, to: past, fresh: 0.1 * blockBytes * w.random.Float64()})
	case draw == 12:
		w.say("a backfill has a block of its own")
		w.put(w.now, 3, backfill)
		w.doubtProfiles()
	case draw == 13:
		w.say("a backfill shares a block")
		parts = append(parts, backfill)
		w.doubtProfiles()
	case draw == 14 && calm:
		// Less than this, or as much as a recent surge, looks exactly like a few late profiles.
		w.say("a backfill shares a service")
		parts[0].from = past
		parts[0].foreign = backfill.foreign + 3*partitionBytes
		w.doubtProfiles()
	}
	w.put(w.now, 3, parts...)
}

// happen plays the event with a number. Most numbers have none.
func (w *world) happen(draw int) {
	limits := w.config.Periods.Bytes
	switch draw {
	case 0, 1:
		w.surge = float64(2 + w.random.IntN(40))
		w.surgeEnds = w.now.Add(time.Duration(1+w.random.IntN(24)) * blockInterval)
		w.say("a surge of %.0f times starts", w.surge)
		if slices.ContainsFunc(w.blocks, func(b *worldBlock) bool {
			return b.partition().Equal(w.now.Truncate(retention.PartitionDuration)) && w.now.Sub(b.parts[0].from) > day
		}) {
			w.doubtProfiles()
		}
	case 2:
		w.say("an import")
		w.importBlocks()
	case 3:
		limits["a"] = max(10*partitionBytes, uint64(w.limit()*(0.5+w.random.Float64())))
		w.say("the limit becomes %.1f partitions", w.limit()/partitionBytes)
		w.inDoubt = true
	case 4:
		w.merging = []merging{
			{}, mergingAll, mergingAll, {enabled: true}, {enabled: true, datasetBytes: mergingAll.datasetBytes, jobBytes: blockBytes},
		}[w.random.IntN(5)]
		w.say("the settings become %+v", w.merging)
		w.inDoubt = true
	case 5:
		w.config.Periods.Default = []time.Duration{0, 90 * day, 365 * day}[w.random.IntN(3)]
	case 6, 7:
		w.workersReturn = w.now.Add(time.Duration(w.random.IntN(40)) * blockInterval)
		w.say("workers are away until %s", w.workersReturn.Format("Jan 2 15h"))
	case 8:
		w.say("a block is removed")
		w.drop(w.blocks[w.random.IntN(len(w.blocks))])
	case 9:
		w.say("a service is deleted")
		w.cutoffs = []uint64{uint64(w.now.UnixMilli() - 1)}
		deletion := &raftlogv1.DeletedService{Tenant: "a", Service: "search", Until: w.cutoffs[0]}
		w.apply(groups.Command{Kind: raftlogv1.Kind_KIND_DELETE_SERVICE, Range: allTenants, Payload: deletion})
	case 10:
		w.say("a restore brings blocks back, but no baselines")
		w.replaceLeader(nil)
		w.importBlocks()
	case 11, 12:
		w.say("the tenant moves")
		w.replaceLeader(w.sizes.baselines.list())
	case 13, 14, 15:
		w.say("an election")
		w.sizes = tenantSizes{}
	}
}

// replaceLeader plays another group's leader, which knows only the given baselines.
func (w *world) replaceLeader(handed *nodev1.SizeBaselines) {
	w.sizes = tenantSizes{baselines: baselines{}}
	w.sizes.baselines.adopt(handed)
	if _, err := w.sizes.storeBaselines(w.keeper()); err != nil {
		w.t.Fatal(err)
	}
}

// importBlocks adds blocks from before the tenant last fitted its limit. Later ones look exactly like a backlog.
func (w *world) importBlocks() {
	for range w.random.IntN(8) {
		at := w.fitted.Add(-2*day - time.Duration(w.random.IntN(60))*retention.PartitionDuration)
		w.put(at, 4, part{service: "batch", from: at, to: at, foreign: partitionBytes * (0.1 + w.random.Float64())})
	}
	w.inDoubt = true
}

// isDeleted reports whether a block's part awaits a rewrite.
func (w *world) isDeleted(b *worldBlock, p part) bool {
	return p.service == "search" && len(w.cutoffs) > 0 && uint64(b.created.UnixMilli()) <= w.cutoffs[0]
}

func (w *world) awaitsRewrite(b *worldBlock) bool {
	return slices.ContainsFunc(b.parts, func(p part) bool { return w.isDeleted(b, p) })
}

// merges returns the sources of the merges that workers will get under some settings.
func (w *world) merges(settings merging) (all [][]*worldBlock) {
	partitions := map[time.Time][]compaction.Finished{}
	byID := map[string]*worldBlock{}
	for _, b := range w.blocks {
		if b.level == 3 && settings.enabled {
			m := b.meta()
			largest := slices.MaxFunc(m.Datasets, func(x, y *metastorev1.Dataset) int { return cmp.Compare(x.Size, y.Size) })
			byID[b.id] = b
			partitions[b.partition()] = append(partitions[b.partition()], compaction.Finished{
				ID: b.id, Level: 3, MinTime: m.MinTime, MaxTime: m.MaxTime, Bytes: m.Size, ProfileBytes: largest.Size,
			})
		}
	}
	for _, start := range slices.SortedFunc(maps.Keys(partitions), time.Time.Compare) {
		end := planner.Time(start.Add(retention.PartitionDuration).UnixNano())
		merges, err := compaction.Merges(compaction.Partition{
			End: end, Cutoffs: w.cutoffs, Blocks: partitions[start], JobBytes: settings.jobBytes, DatasetBytes: settings.datasetBytes,
		}, end.Add(day))
		if err != nil {
			w.t.Fatal(err)
		}
		for _, merge := range merges {
			var sources []*worldBlock
			for _, id := range merge.Sources {
				sources = append(sources, byID[id])
			}
			all = append(all, sources)
		}
	}
	return all
}

// work does the rewrites and merges that are due.
func (w *world) work() {
	if w.now.Before(w.workersReturn) {
		return
	}
	for _, b := range slices.Clone(w.blocks) {
		if w.awaitsRewrite(b) {
			w.drop(b)
			left := slices.DeleteFunc(b.parts, func(p part) bool { return w.isDeleted(b, p) })
			w.put(b.created, b.level, left...).beforeRemoval = b.beforeRemoval
		}
	}
	for _, sources := range w.merges(w.merging) {
		if w.now.Sub(sources[0].partition()) >= retention.PartitionDuration+compaction.MergeLatest {
			w.merge(sources)
		}
	}
}

func (w *world) merge(sources []*worldBlock) {
	var parts []part
	for _, b := range sources {
		w.drop(b)
		for _, p := range b.parts {
			at := slices.IndexFunc(parts, func(other part) bool { return other.service == p.service })
			if at < 0 {
				at = len(parts)
				parts = append(parts, part{service: p.service, from: p.from})
			}
			parts[at].to = p.to
			parts[at].fresh += mergedShare * p.fresh
			parts[at].foreign += mergedShare * p.foreign
		}
	}
	w.put(sources[0].created, 4, parts...)
}
