package owner

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"go.uber.org/zap/zaptest"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// fixedCluster is a cluster that does not change.
type fixedCluster struct{ *clusterv1.Cluster }

func (c fixedCluster) Watch() (*clusterv1.Cluster, <-chan struct{}) { return c.Cluster, nil }

// flakyBucket is a bucket in a local folder whose reads can be made to fail.
type flakyBucket struct {
	objects.Bucket
	down atomic.Bool
	// refusal is the error of conditional writes, if it is set.
	refusal error
	// stalled makes plain writes fail. Their contents are collected in late.
	stalled bool
	late    [][]byte
}

func (b *flakyBucket) Put(ctx context.Context, name string, content []byte) error {
	if b.stalled {
		b.late = append(b.late, content)
		return context.DeadlineExceeded
	}
	return b.Bucket.Put(ctx, name, content)
}

func (b *flakyBucket) PutIfAbsent(ctx context.Context, name string, content []byte) error {
	if b.refusal != nil {
		return b.refusal
	}
	return b.Bucket.PutIfAbsent(ctx, name, content)
}

func (b *flakyBucket) Get(ctx context.Context, name string, limit int64) ([]byte, error) {
	if b.down.Load() {
		return nil, errors.New("the store is down")
	}
	return b.Bucket.Get(ctx, name, limit)
}

func newBucket(t *testing.T) *flakyBucket {
	folder, err := objects.OpenFolder(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return &flakyBucket{Bucket: folder}
}

// serving returns a cluster to which clients have added blocks.
func serving() *clusterv1.Cluster {
	return &clusterv1.Cluster{ClusterId: uuid.New().String(), ActiveVersion: clusterv1.MaxFormat, TakenOverAt: 1}
}

func checked(t *testing.T, bucket objects.Bucket, c *clusterv1.Cluster) *Guard {
	return started(t, bucket, c, t.TempDir())
}

// started returns the guard of a process that has heard from the directory's leader, and has read the record.
func started(t *testing.T, bucket objects.Bucket, c *clusterv1.Cluster, dataDir string) *Guard {
	g := NewGuard(bucket, fixedCluster{c}, OpenMemory(dataDir, zaptest.NewLogger(t)), zaptest.NewLogger(t))
	g.memory.LearnFromLeader(nil)
	g.Check(t.Context())
	return g
}

func TestWhoClaimsAnUnownedBucket(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*clusterv1.Cluster)
		claims bool
	}{
		"clients have added blocks": {func(*clusterv1.Cluster) {}, true},
		"still in format 1":         {func(c *clusterv1.Cluster) { c.ActiveVersion, c.TakenOverAt = 0, 0 }, false},
		"a group was recovered":     {func(c *clusterv1.Cluster) { c.Restoration = &clusterv1.Restoration{ClusterId: c.ClusterId} }, true},
		"no client has come yet":    {func(c *clusterv1.Cluster) { c.TakenOverAt = 0 }, false},
	} {
		bucket, c := newBucket(t), serving()
		test.change(c)
		g := checked(t, bucket, c)
		found, err := read(t.Context(), bucket)
		if err != nil || (found != nil) != test.claims || !g.Allows() || g.Report() != nil {
			t.Errorf("%s: record %v, error %v, allows %t, report %v", name, found, err, g.Allows(), g.Report())
		}
	}
}

func TestOnlyAnOperatorReplacesTheOwner(t *testing.T) {
	bucket, old, successor := newBucket(t), serving(), serving()
	successor.Supersede(old)
	successor.Restoration = &clusterv1.Restoration{ClusterId: old.ClusterId}
	first, second := checked(t, bucket, old), checked(t, bucket, successor)
	step, err := second.TakeOver(t.Context(), &nodev1.OperateRequest{DryRun: true})
	if err != nil || !strings.Contains(step[0], "in place of cluster "+old.ClusterId) {
		t.Fatalf("dry run: %q, %v", step, err)
	}
	first.Check(t.Context())
	if report := second.Report(); !first.Allows() || second.Allows() || report.GetOwner() != old.ClusterId || report.GetSuperseded() {
		t.Fatalf("the owner has changed without a takeover: %v", report)
	}
	if _, err := second.TakeOver(t.Context(), &nodev1.OperateRequest{}); err != nil || !second.Allows() {
		t.Fatalf("after the takeover: allows %t, %v", second.Allows(), err)
	}
	for range 2 {
		first.Check(t.Context())
		if report := first.Report(); first.Allows() || report.GetOwner() != successor.ClusterId || !report.GetSuperseded() {
			t.Fatalf("the old owner goes on: %v", report)
		}
	}
	if step, err := second.TakeOver(t.Context(), &nodev1.OperateRequest{}); step != nil || err != nil {
		t.Errorf("a repeat: %q, %v", step, err)
	}

	addBlock(t, bucket)
	expire(t, bucket)
	first.Check(t.Context())
	second.Check(t.Context())
	if found, err := read(t.Context(), bucket); err != nil || found == nil || found.ClusterID != successor.ClusterId || first.Allows() {
		t.Errorf("after the record was deleted: %v, %v; the old owner is allowed: %t", found, err, first.Allows())
	}
}

func TestUnreadableRecordHoldsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket := newBucket(t)
		bucket.down.Store(true)
		g := checked(t, bucket, serving())
		want := func(when string, allows bool) {
			t.Helper()
			if g.Allows() != allows || (g.Report().GetError() == "") != allows {
				t.Fatalf("%s: allows %t, report %v", when, g.Allows(), g.Report())
			}
		}
		want("never read", false)
		if _, err := g.TakeOver(t.Context(), &nodev1.OperateRequest{}); err == nil {
			t.Error("a bucket that cannot be read was taken over")
		}
		go g.Run(t.Context())
		bucket.down.Store(false)
		time.Sleep(MaxInterval + time.Second)
		want("read", true)
		bucket.down.Store(true)
		time.Sleep(lease / 2)
		want("within the lease", true)
		time.Sleep(lease / 2)
		want("after the lease", false)
		bucket.down.Store(false)

		for _, content := range []string{"", "{", `{"cluster_id":"x"}`, strings.Repeat(" ", maxRecordBytes+1)} {
			if err := bucket.Put(t.Context(), RecordName, []byte(content)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(MaxInterval)
			want("damaged", false)
			if _, err := g.TakeOver(t.Context(), &nodev1.OperateRequest{}); err != nil {
				t.Fatal(err)
			}
			want("written anew", true)
		}
	})
}

func TestSupersededClustersRefuseAdds(t *testing.T) {
	bucket, old := newBucket(t), serving()
	guards := []*Guard{checked(t, bucket, old)}
	for range 2 {
		c := serving()
		c.Supersede(old)
		c.Restoration = &clusterv1.Restoration{ClusterId: old.ClusterId, State: clusterv1.Restoration_STATE_LOADED}
		guards = append(guards, checked(t, bucket, c))
	}
	// The last step undoes both restores.
	for _, step := range []struct{ owner, refusing int }{{1, 1}, {2, 2}, {0, 0}} {
		if _, err := guards[step.owner].TakeOver(t.Context(), &nodev1.OperateRequest{}); err != nil {
			t.Fatal(err)
		}
		for i, g := range guards {
			if g.Check(t.Context()); (g.CheckAdds() != nil) != (i < step.refusing) {
				t.Errorf("cluster %d owns the bucket, and cluster %d says: %v", step.owner, i, g.CheckAdds())
			}
		}
	}
}

func put(t *testing.T, bucket objects.Bucket, r record) {
	t.Helper()
	content, err := r.encode()
	if err == nil {
		err = bucket.Put(t.Context(), RecordName, content)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestReleasedRecordNamesNoOwner(t *testing.T) {
	bucket, c, mirror := newBucket(t), serving(), record{ClusterID: uuid.New().String(), Mirror: true, Incomplete: true}
	put(t, bucket, mirror)
	g, node := checked(t, bucket, c), &Bucket{}
	node.guard.Store(g)
	if !g.Mirrored() || !g.Report().GetMirrorIncomplete() || node.CheckFree(t.Context()) == nil {
		t.Fatalf("under a mirror: %v", g.Report())
	}
	mirror.Released = true
	put(t, bucket, mirror)
	if err := node.CheckFree(t.Context()); err != nil {
		t.Error(err)
	}
	g.Check(t.Context())
	if found, err := read(t.Context(), bucket); err != nil || found.ClusterID != c.ClusterId || g.Mirrored() || !g.Allows() || g.Report() != nil {
		t.Errorf("after the release: record %v, error %v, report %v", found, err, g.Report())
	}
}
