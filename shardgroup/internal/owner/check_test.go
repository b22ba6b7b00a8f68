package owner

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"go.uber.org/zap"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

func addBlock(t *testing.T, bucket objects.Bucket) {
	t.Helper()
	if err := bucket.Put(t.Context(), "blocks/1/anna/block.bin", nil); err != nil {
		t.Fatal(err)
	}
}

func expire(t *testing.T, bucket objects.Bucket) {
	t.Helper()
	if err := bucket.Delete(t.Context(), RecordName); err != nil {
		t.Fatal(err)
	}
}

func hasRecord(t *testing.T, bucket objects.Bucket) bool {
	t.Helper()
	found, err := read(t.Context(), bucket)
	if err != nil {
		t.Fatal(err)
	}
	return found != nil
}

func TestVanishedRecordStillHolds(t *testing.T) {
	c := serving()
	for name, other := range map[string]record{"owner": {}, "mirror": {Mirror: true}, "successor": {Predecessors: []string{c.ClusterId}}} {
		bucket, dir := newBucket(t), t.TempDir()
		other.ClusterID = uuid.New().String()
		put(t, bucket, other)
		addBlock(t, bucket)
		running := started(t, bucket, c, dir)
		expire(t, bucket)
		running.Check(t.Context())

		joining := NewGuard(bucket, fixedCluster{c}, OpenMemory(t.TempDir(), zap.NewNop()), zap.NewNop())
		if joining.Check(t.Context()); joining.Allows() || !joining.Unread() {
			t.Errorf("%s: a new node acts before it has heard from its cluster", name)
		}
		joining.memory.LearnFromLeader(running.memory.State())
		joining.Check(t.Context())
		outage := &flakyBucket{Bucket: bucket}
		outage.down.Store(true)
		for node, g := range map[string]*Guard{
			"running": running, "joining": joining, "unmounted": started(t, newBucket(t), c, dir), "cut off": started(t, outage, c, dir),
		} {
			report := g.Report()
			if g.Allows() || report.GetOwner() != other.ClusterID || report.GetMissing() != (node != "cut off") || hasRecord(t, bucket) ||
				g.Mirrored() != other.Mirror || report.GetMirror() != other.Mirror || (g.CheckAdds() != nil) != (name == "successor") {
				t.Errorf("%s, %s node: allows %t, report %v", name, node, g.Allows(), report)
			}
		}
		put(t, bucket, record{ClusterID: other.ClusterID, Mirror: true, Released: true})
		if running.Check(t.Context()); !running.Allows() || running.Mirrored() {
			t.Errorf("%s: a released record leaves %v", name, running.Report())
		}
	}
}

func TestWhenTheOwnerWritesItsRecordAgain(t *testing.T) {
	for _, test := range []string{"at once", "no blocks", "after an outage", "after a restart"} {
		synctest.Test(t, func(t *testing.T) {
			bucket, c, dir := newBucket(t), serving(), t.TempDir()
			g := started(t, bucket, c, dir)
			expire(t, bucket)
			if test != "no blocks" {
				addBlock(t, bucket)
			}
			switch test {
			case "after an outage":
				time.Sleep(lease)
			case "after a restart":
				g = started(t, bucket, c, dir)
			}
			g.Check(t.Context())
			if want := test == "at once"; hasRecord(t, bucket) != want || g.Allows() != want || g.Report().GetMissing() == want {
				t.Errorf("%s: allows %t, report %v", test, g.Allows(), g.Report())
			}
			if _, err := g.TakeOver(t.Context(), &nodev1.OperateRequest{}); err != nil || !g.Allows() || !hasRecord(t, bucket) {
				t.Errorf("%s, after a takeover: %v, report %v", test, err, g.Report())
			}
		})
	}
}

func TestRestoredCopyLeavesAnUnownedBucketAlone(t *testing.T) {
	bucket, c := newBucket(t), serving()
	c.Restoration = &clusterv1.Restoration{ClusterId: uuid.New().String()}
	if g := checked(t, bucket, c); g.Allows() || !g.Report().GetMissing() || hasRecord(t, bucket) {
		t.Errorf("allows %t, report %v", g.Allows(), g.Report())
	}
}

func TestNodeWithoutClusterRemembersNothing(t *testing.T) {
	bucket, dir := newBucket(t), t.TempDir()
	checked(t, bucket, serving())
	started(t, bucket, nil, dir)
	expire(t, bucket)
	if g := started(t, bucket, serving(), dir); !g.Allows() {
		t.Errorf("report %v", g.Report())
	}
}

func TestDamagedMemoryIsLearnedAgain(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, memoryFile), []byte{0xff}, 0o600); err != nil {
		t.Fatal(err)
	}
	m := OpenMemory(dir, zap.NewNop())
	m.Learn(&nodev1.OwnerMemory{Record: []byte("new"), SeenAt: 2})
	m.Learn(&nodev1.OwnerMemory{Record: []byte("old"), SeenAt: 1, IndexedBefore: 3})
	if got := OpenMemory(dir, zap.NewNop()).State(); string(got.GetRecord()) != "new" || got.GetIndexedBefore() != 3 {
		t.Errorf("the file holds %v", got)
	}
}

func TestStartingNodeHoldsBack(t *testing.T) {
	b := NewBucket(nil, t.TempDir(), true, zap.NewNop())
	b.guard.Load().cluster = fixedCluster{serving()}
	_, err := b.CompleteTakeOver(t.Context(), &nodev1.OperateRequest{}, &nodev1.OperateResponse{})
	if b.Allows() || !b.Unread() || b.CheckFree(t.Context()) == nil || err == nil {
		t.Errorf("allows %t, takeover %v", b.Allows(), err)
	}
}

func TestRefusedClaim(t *testing.T) {
	bucket := newBucket(t)
	bucket.refusal = errors.New("denied")
	g := checked(t, bucket, serving())
	if g.ClaimError() != "denied" || hasRecord(t, bucket) {
		t.Errorf("the claim's error is %q", g.ClaimError())
	}
	bucket.refusal = objects.ErrUnsupported
	if g.Check(t.Context()); g.ClaimError() != "" || !hasRecord(t, bucket) {
		t.Errorf("without conditional writes, the claim's error is %q", g.ClaimError())
	}
}

// The first comparison may have run on a folder that was not mounted.
func TestLaterTakeOverComparesOldObjectsAgain(t *testing.T) {
	bucket, c := newBucket(t), serving()
	c.CreatedAt = time.Now().Add(-time.Hour).UnixNano()
	g, old := checked(t, bucket, c), time.Now().Add(-2*time.Hour)
	if !g.Unchecked().Has(old) {
		t.Fatalf("after the claim: %v", g.Unchecked())
	}
	if g.memory.MarkCompared(g.Unchecked()); !g.Unchecked().Empty() {
		t.Fatalf("after the comparison: %v", g.Unchecked())
	}
	put(t, bucket, record{ClusterID: uuid.New().String()})
	if _, err := g.TakeOver(t.Context(), &nodev1.OperateRequest{}); err != nil || !g.Unchecked().Has(old) {
		t.Errorf("after the takeover: %v, %v", err, g.Unchecked())
	}
}

func TestWhichTakeOversAreChecked(t *testing.T) {
	for name, test := range map[string]struct {
		mirror, restoring bool
		request           *nodev1.OperateRequest
		checked           bool
	}{
		"of a cluster":       {request: &nodev1.OperateRequest{}, checked: true},
		"of a mirror":        {mirror: true, request: &nodev1.OperateRequest{}, checked: true},
		"mirror finish":      {mirror: true, request: &nodev1.OperateRequest{Afresh: true}},
		"without a catch-up": {restoring: true, request: &nodev1.OperateRequest{}, checked: true},
		"afresh":             {request: &nodev1.OperateRequest{Afresh: true}},
	} {
		bucket, c := newBucket(t), serving()
		put(t, bucket, record{ClusterID: uuid.New().String(), Mirror: test.mirror})
		if test.restoring {
			c.Restoration = &clusterv1.Restoration{ClusterId: uuid.New().String(), State: clusterv1.Restoration_STATE_LOADED}
		}
		g := checked(t, bucket, c)
		_, err := g.TakeOver(t.Context(), test.request)
		if test.restoring {
			c.Restoration.State = clusterv1.Restoration_STATE_DONE
		}
		if err != nil || g.Unchecked().Empty() == test.checked {
			t.Errorf("%s: %v, unchecked %v", name, err, g.Unchecked())
		}
	}
}

func TestLateWriteUndoesNoTakeOver(t *testing.T) {
	for _, test := range []string{"running", "restarted", "misled by an older node", "stalled"} {
		bucket, dir, c := newBucket(t), t.TempDir(), serving()
		old := checked(t, bucket, serving())
		late, err := read(t.Context(), bucket)
		check(t, err)
		g := started(t, bucket, c, dir)
		_, err = g.TakeOver(t.Context(), &nodev1.OperateRequest{})
		check(t, err)
		put(t, bucket, *late)
		switch test {
		case "restarted":
			g = started(t, bucket, c, dir)
		case "misled by an older node":
			g.memory.remember(late, time.Now())
		case "stalled":
			bucket.stalled = true
			g.Check(t.Context())
			bucket.stalled = false
		}
		g.Check(t.Context())
		if old.Check(t.Context()); !g.Allows() || old.Allows() {
			t.Errorf("%s: the new owner reports %v, and the old one %v", test, g.Report(), old.Report())
		}
	}
}

func TestPreviousOwnerCanTakeTheBucketBack(t *testing.T) {
	for _, vanished := range []bool{false, true} {
		bucket := newBucket(t)
		old, g := checked(t, bucket, serving()), checked(t, bucket, serving())
		_, err := g.TakeOver(t.Context(), &nodev1.OperateRequest{})
		check(t, err)
		if vanished {
			expire(t, bucket)
		}
		_, err = old.TakeOver(t.Context(), &nodev1.OperateRequest{})
		check(t, err)
		g.Check(t.Context())
		if old.Check(t.Context()); g.Allows() || !old.Allows() {
			t.Errorf("vanished: %t: the previous owner reports %v, and the other one %v", vanished, old.Report(), g.Report())
		}
	}
}

func TestWrongBucketIsRememberedOnlyOnce(t *testing.T) {
	c, wrong := serving(), newBucket(t)
	put(t, wrong, record{ClusterID: uuid.New().String()})
	stray, right := checked(t, wrong, c), checked(t, newBucket(t), c)
	stray.memory.Learn(right.memory.State())
	if stray.Check(t.Context()); !stray.memory.record().isOf(c) {
		t.Error("a node with the wrong bucket spreads its record again")
	}
}
