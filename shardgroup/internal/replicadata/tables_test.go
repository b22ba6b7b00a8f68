package replicadata

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	sm "github.com/lni/dragonboat/v4/statemachine"
	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus/testutil"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/load"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
	"github.com/skerrydb/skerry/storage/kv/kvtest"
)

const groupID = 2

var (
	now   = time.Date(2030, 1, 1, 5, 0, 0, 0, time.UTC)
	whole = &clusterv1.RangeRef{Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT, Epoch: 1}
)

// testGroup is a state machine with the scans of its node.
type testGroup struct {
	t       *testing.T
	db      *kv.DB
	machine *statemachine.Machine
	applied uint64
	scans   *Scans
}

func newTestGroup(t *testing.T) *testGroup {
	db := kvtest.DB(t, groupID)
	g := &testGroup{t: t, db: db, machine: statemachine.NewData(db, statemachine.NewCache(8<<20)), scans: NewScans(&load.Throttle{})}
	t.Cleanup(g.scans.Close)
	ranges := []*clusterv1.Range{{RangeId: 1, Keyspace: whole.Keyspace, GroupId: groupID, Epoch: 1}}
	g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_INIT_GROUP, Payload: &raftlogv1.InitGroup{ClusterId: "c", GroupId: groupID, Ranges: ranges}})
	return g
}

func (g *testGroup) check(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

func (g *testGroup) apply(c groups.Command) {
	payload, _ := c.Payload.MarshalVT()
	command := &raftlogv1.Command{Kind: c.Kind, Range: c.Range, Payload: payload, RequestId: make([]byte, 16)}
	entry, _ := (&raftlogv1.Entry{ProposedAt: uint64(now.UnixNano()), Commands: []*raftlogv1.Command{command}}).MarshalVT()
	g.applied++
	applied, err := g.machine.Update([]sm.Entry{{Index: g.applied, Cmd: entry}})
	g.check(err)
	results := &raftlogv1.Results{}
	g.check(results.UnmarshalVT(applied[0].Result.Data))
	g.check(groups.Refusal(results.Results[0]))
}

// add adds a block whose service has a name of the given length, and returns the command that removes it.
func (g *testGroup) add(tenant string, daysAgo, length int) groups.Command {
	block := &metastorev1.BlockMeta{
		Id: ulid.MustNewDefault(now.AddDate(0, 0, -daysAgo)).String(), Tenant: 1, CompactionLevel: 3, Size: 10,
		StringTable: []string{"", tenant, strings.Repeat("s", length)}, Datasets: []*metastorev1.Dataset{{Tenant: 1, Name: 2, Size: 5}},
	}
	g.apply(groups.Command{Kind: raftlogv1.Kind_KIND_ADD_BLOCK, Range: whole, Payload: block})
	removal := &raftlogv1.RemoveBlocks{Tenant: tenant, Blocks: []string{block.Id}}
	return groups.Command{Kind: raftlogv1.Kind_KIND_REMOVE_BLOCKS, Range: whole, Payload: removal}
}

func (g *testGroup) pin(s *Scans, session string) {
	g.check(s.Keep(session, false))
	_, err := s.Pin(session, groupID, g.db)
	g.check(err)
}

// save reads a pinned state as a backup does, and ends the session. It also fetches the content of the tables that lacks selects.
func (g *testGroup) save(s *Scans, session string, span *clusterv1.RangeRef, lacks func() bool) (tables []string) {
	defer s.End(session)
	decoder, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1))
	defer decoder.Close()
	request := &nodev1.ReadTableRequest{Session: session, GroupId: groupID, Spans: []*clusterv1.RangeRef{span}}
	for ; ; request.Number++ {
		request.Content = false
		response, err := s.Read(g.t.Context(), request)
		g.check(err)
		table := response.GetTable()
		if table == nil {
			return tables
		}
		tables = append(tables, fmt.Sprint(table.Name[:16], table.Bytes, table.Blocks))
		if request.Content = lacks(); request.Content {
			response, err := s.Read(g.t.Context(), request)
			g.check(err)
			if encoded, _ := decoder.DecodeAll(response.Content, nil); fmt.Sprintf("%x", sha256.Sum256(encoded)) != table.Name {
				g.t.Fatalf("table %d has the content of another", request.Number)
			}
		}
	}
}

func never() bool { return false }

// This tests the invariant backups-miss-no-change. Backups overlap with changes and with each other, and have the tables
// that a node without any memory of earlier backups makes.
func TestBackupsMissNoChange(t *testing.T) {
	g, random := newTestGroup(t), rand.New(rand.NewPCG(1, 2))
	for i := range 50 { // One partition has several tables.
		g.add(fmt.Sprint("large", i), 3, 60_000)
	}
	var removals []groups.Command
	change := func() {
		if i := random.IntN(2*len(removals) + 1); i < len(removals) {
			g.apply(removals[i])
			removals = slices.Delete(removals, i, i+1)
		} else {
			removals = append(removals, g.add(fmt.Sprint(random.IntN(4)), 1+random.IntN(6), 1))
		}
	}
	spans := []*clusterv1.RangeRef{whole, whole, whole, whole, {Keyspace: whole.Keyspace, Hi: 1 << 63}}
	for round := range 15 {
		span, want := spans[round%len(spans)], map[string][]string{}
		sessions := []string{"first", "second"}
		for _, session := range sessions {
			fresh := NewScans(&load.Throttle{})
			g.pin(fresh, session)
			want[session] = g.save(fresh, session, span, never)
			g.pin(g.scans, session)
			change()
		}
		if round%2 == 0 {
			slices.Reverse(sessions)
		}
		for _, session := range sessions {
			got := g.save(g.scans, session, span, func() bool { return random.IntN(4) == 0 })
			if !slices.Equal(got, want[session]) {
				t.Fatalf("the %s backup of round %d has the tables\n%v, want\n%v", session, round, got, want[session])
			}
		}
	}
}

func TestBackupsReadOnlyChangedPartitions(t *testing.T) {
	const days, blockKB = 20, 10
	g := newTestGroup(t)
	for day := range days {
		g.add("acme", 1+day, blockKB*1000)
	}
	partitionsRead := func() int {
		before := testutil.ToFloat64(g.scans.metrics.bytes.WithLabelValues(forBackup))
		g.pin(g.scans, "backup")
		g.save(g.scans, "backup", whole, never)
		return int(testutil.ToFloat64(g.scans.metrics.bytes.WithLabelValues(forBackup))-before) / (blockKB * 1000)
	}
	first, second, third := partitionsRead(), partitionsRead(), partitionsRead()
	g.add("bolt", 5, 1)
	if late := partitionsRead(); first < days || second+third != 0 || late != 1 {
		t.Errorf("backups have read %d, %d and %d partitions, and %d after a late block", first, second, third, late)
	}
}
