package statemachine_test

import (
	"math"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
)

// Tests build each command with its oldest kind, and the replica replaces that kind as a leader does. So a test runs in the newest
// data format, unless it gives its replica other formats.
var (
	newest   = []uint32{clusterv1.MaxFormat}
	indexing = []uint32{clusterv1.FirstFormat}
	packing  = []uint32{clusterv1.ThirdFormat}
	inTurn   = slices.Concat(indexing, packing)
	// upgrading switches a group to the newest format after eleven decisions, while older transfers are still waiting. Commands of
	// older formats follow, as from a leader that learns of the activation late.
	upgrading = slices.Concat(slices.Repeat(inTurn, 5), packing, newest)
)

// ways names the lists of formats that eachWay and the random tests run.
var ways = [...]struct {
	name    string
	formats []uint32
	short   bool // eachWay also runs it with -short
}{
	{"packed", packing, false},
	{"indexed", indexing, true},
	{"in turn", inTurn, false},
	{"upgrading", upgrading, false},
	{"newest", newest, true},
	{"remembering", []uint32{clusterv1.EighthFormat}, false},
}

// usualSeeds is the default number of seeds of a random test: one for each way.
const usualSeeds = uint64(len(ways))

func wayOf(seed uint64) []uint32 { return ways[seed%usualSeeds].formats }

// seedsBelow returns the seeds of a random test. With -short it returns only those that run the newest data format.
func seedsBelow(limit uint64) (seeds []uint64) {
	for seed := range limit {
		if !testing.Short() || slices.Equal(wayOf(seed), newest) {
			seeds = append(seeds, seed)
		}
	}
	return seeds
}

// eachWay runs a test in the newest data format, in older ones, and in mixtures of them.
func eachWay(t *testing.T, test func(t *testing.T, formats []uint32)) {
	for _, way := range ways {
		if way.short || !testing.Short() {
			t.Run(way.name, func(t *testing.T) { test(t, way.formats) })
		}
	}
}

// format returns the data format of the replica's next command.
func (r *replica) format() uint32 {
	if len(r.formats) == 0 {
		return clusterv1.MaxFormat
	}
	return r.formats[r.decided%len(r.formats)]
}

// proposed returns the entry with the kinds of the replica's data format. It changes only a copy, because tests reuse commands.
func (r *replica) proposed(entry *raftlogv1.Entry) *raftlogv1.Entry {
	changed := entry
	for i, c := range entry.GetCommands() {
		kind, ofTenant := c.GetKind(), c.GetRange().GetKeyspace() == clusterv1.Keyspace_KEYSPACE_TENANT
		if kind == raftlogv1.Kind_KIND_ADD_BLOCK && ofTenant && clusterv1.FeatureReplacedBlocks.In(r.format()) {
			kind = raftlogv1.Kind_KIND_ADD_TENANT_BLOCK
		}
		kind = statemachine.KindIn(r.format(), kind)
		if kind != c.GetKind() {
			if changed == entry {
				changed = proto.CloneOf(entry)
			}
			changed.Commands[i].Kind = kind
		}
		if c.GetKind() == raftlogv1.Kind_KIND_DECIDE_COMPACTION {
			r.decided++
		}
	}
	return changed
}

func decisionCommand(d *raftlogv1.CompactionDecision) *raftlogv1.Command {
	return command(raftlogv1.Kind_KIND_DECIDE_COMPACTION, d)
}

// switchCommand switches a group to a data format, as its first compaction decision does. The decision is stale, so it changes
// nothing else. Without it, a test that only adds blocks would stay in an old format.
func switchCommand(format uint32) *raftlogv1.Command {
	kind := statemachine.KindIn(format, raftlogv1.Kind_KIND_DECIDE_COMPACTION)
	return command(kind, &raftlogv1.CompactionDecision{LeaderEpoch: math.MaxUint64})
}

// initialize makes the group own everything, in the replica's data format.
func (r *replica) initialize() {
	r.t.Helper()
	r.applyEntry(&raftlogv1.Entry{Commands: []*raftlogv1.Command{initCommand(), switchCommand(r.format())}})
}

// retention wraps a retention decision in the command of the replica's data format.
func (r *replica) retention(d *raftlogv1.RetentionDecision) *raftlogv1.Command {
	if !clusterv1.FeatureRetentionApprovals.In(r.format()) {
		return command(raftlogv1.Kind_KIND_DECIDE_RETENTION, d)
	}
	return command(raftlogv1.Kind_KIND_SWEEP_RETENTION, &raftlogv1.RetentionSweep{Decision: d, Record: retentionRecord(r).GetRevision()})
}

// The kinds of a released data format never change, because a node of that release stops at a kind that it does not know.
func TestKindsOfReleasedFormats(t *testing.T) {
	for _, since := range []map[uint32]raftlogv1.Kind{
		{
			1: raftlogv1.Kind_KIND_DECIDE_COMPACTION, 3: raftlogv1.Kind_KIND_DECIDE_PACKED_COMPACTION,
			8: raftlogv1.Kind_KIND_DECIDE_REMEMBERING_COMPACTION, 9: raftlogv1.Kind_KIND_DECIDE_BUNDLING_COMPACTION,
		},
		{1: raftlogv1.Kind_KIND_ACCEPT_TRANSFERS, 9: raftlogv1.Kind_KIND_ACCEPT_UNINDEXED_TRANSFERS},
		{1: raftlogv1.Kind_KIND_IMPORT_TOMBSTONES, 2: raftlogv1.Kind_KIND_IMPORT_YIELDING_TOMBSTONES},
		{1: raftlogv1.Kind_KIND_ADD_BLOCK},
	} {
		kind := since[1]
		for format := range uint32(clusterv1.NinthFormat + 1) {
			if newer, ok := since[format]; ok {
				kind = newer
			}
			if got := statemachine.KindIn(format, since[1]); got != kind {
				t.Errorf("format %d proposes %s, want %s", format, got, kind)
			}
		}
	}
}
