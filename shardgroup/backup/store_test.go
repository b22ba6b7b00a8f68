package backup

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/skerrydb/skerry/internal/retry"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

const clusterA, clusterB, clusterC = "aaaaaaaa-0000-4000-8000-000000000000", "bbbbbbbb-0000-4000-8000-000000000000", "cccccccc-0000-4000-8000-000000000000"

func quietly(string, uint64, uint64) {}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newStore(t *testing.T) Store {
	dir := t.TempDir()
	bucket, err := objects.OpenFolder(dir)
	check(t, err)
	return Store{bucket, dir}
}

// publishAt writes a scheduled backup that was taken at the given second, with one table that no other backup shares.
func publishAt(t *testing.T, s Store, cluster *clusterv1.Cluster, second int64) Backup {
	t.Helper()
	at := time.Unix(second, 0)
	encoded, err := (&raftlogv1.SavedTable{Items: slices.Repeat([]*raftlogv1.Saved{{}}, int(second))}).MarshalVT()
	check(t, err)
	table := &nodev1.Table{Name: fmt.Sprintf("%x", sha256.Sum256(encoded))}
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest))
	check(t, err)
	check(t, s.Bucket.Put(t.Context(), tablesOf(cluster.GetClusterId())+table.GetName(), encoder.EncodeAll(encoded, nil)))
	b := Backup{&nodev1.Manifest{
		Id: at.UTC().Format(idLayout), TakenAt: at.UnixNano(), Kind: nodev1.Manifest_KIND_SCHEDULED,
		Map: &clusterv1.RangeMap{Cluster: cluster}, Parts: []*nodev1.BackupPart{{Tables: []*nodev1.Table{table}}},
	}, s}
	check(t, b.publish(t.Context()))
	return b
}

// wantOnly checks that the cluster's folder holds exactly these backups, intact, and no other manifest or table.
func wantOnly(t *testing.T, s Store, want ...Backup) {
	t.Helper()
	for _, b := range want {
		_, err := s.Open(t.Context(), Entry{b.Cluster(), b.GetId()})
		check(t, errors.Join(err, b.Verify(t.Context(), quietly)))
	}
	if files, _ := filepath.Glob(filepath.Join(s.Place, clusterA, "*", "*")); len(files) != 2*len(want) {
		t.Fatalf("want %d manifests with a table each, got %q", len(want), files)
	}
}

// staleListing is a bucket whose listing of one folder is frozen at an earlier moment. Other folders are listed normally.
type staleListing struct {
	objects.Bucket
	folder  string
	entries []objects.Entry
}

func freezeListing(t *testing.T, s Store, folder string) Store {
	stale := staleListing{Bucket: s.Bucket, folder: folder}
	for entry, err := range s.Bucket.List(t.Context(), objects.ListOptions{Prefix: folder}) {
		check(t, err)
		stale.entries = append(stale.entries, entry)
	}
	return Store{stale, s.Place}
}

func (l staleListing) List(ctx context.Context, options objects.ListOptions) iter.Seq2[objects.Entry, error] {
	if options.Prefix != l.folder {
		return l.Bucket.List(ctx, options)
	}
	return func(yield func(objects.Entry, error) bool) {
		for _, entry := range l.entries {
			if !yield(entry, nil) {
				return
			}
		}
	}
}

func TestLaggingListings(t *testing.T) {
	exact, cluster := newStore(t), &clusterv1.Cluster{ClusterId: clusterA}
	first, second := publishAt(t, exact, cluster, 1), publishAt(t, exact, cluster, 2)
	s := freezeListing(t, exact, clusterA+"/backups/")
	third, fourth := publishAt(t, s, cluster, 3), publishAt(t, s, cluster, 4)
	wantNewest := func(want Backup) {
		t.Helper()
		if e, err := s.Find(t.Context(), ""); err != nil || e.ID != want.GetId() {
			t.Fatalf("the newest backup is %v, want %s: %v", e, want.GetId(), err)
		}
	}
	wantNewest(fourth)
	check(t, s.Remove(t.Context(), Entry{clusterA, second.GetId()}, quietly))
	wantOnly(t, s, first, third, fourth)
	check(t, fourth.prune(t.Context(), 3, quietly)) // the removed backup is still listed, and must not count
	wantOnly(t, s, first, third, fourth)
	for _, b := range []Backup{third, fourth} {
		check(t, s.Remove(t.Context(), Entry{clusterA, b.GetId()}, quietly))
	}
	wantNewest(first)
}

func TestLateManifestDisplacesNoBackup(t *testing.T) {
	s, cluster := newStore(t), &clusterv1.Cluster{ClusterId: clusterA}
	first, failed := publishAt(t, s, cluster, 1), publishAt(t, s, cluster, 2)
	check(t, s.Remove(t.Context(), Entry{clusterA, failed.GetId()}, quietly))
	check(t, failed.publish(t.Context()))
	third := publishAt(t, s, cluster, 3)
	check(t, third.prune(t.Context(), 2, quietly))
	check(t, first.Verify(t.Context(), quietly))
	fourth := publishAt(t, s, cluster, 4)
	check(t, fourth.prune(t.Context(), 2, quietly))
	wantOnly(t, s, third, fourth)
}

// lateDeletes is a bucket whose deletions time out. It collects their names.
type lateDeletes struct {
	objects.Bucket
	names []string
}

func (b *lateDeletes) Delete(_ context.Context, name string) error {
	b.names = append(b.names, name)
	return context.DeadlineExceeded
}

func TestLateReleaseSparesTheNextLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore(t)
		other := locksOf(clusterA) + "OTHER"
		check(t, s.Bucket.Put(t.Context(), other, []byte("\n")))
		late := &lateDeletes{Bucket: s.Bucket}
		land := func() {
			for _, name := range append(late.names, other) {
				check(t, s.delete(t.Context(), name))
			}
		}
		// The store's client has repeated the deletion, so it takes effect twice.
		waiting := func(string, uint64, uint64) { land() }
		check(t, Store{late, s.Place}.locked(t.Context(), clusterA, waiting, func(ctx context.Context) error {
			land()
			locks, err := s.below(ctx, locksOf(clusterA))
			if len(locks) != 1 {
				t.Errorf("the holder has the locks %v", locks)
			}
			return err
		}))
	})
}

// slowHolder delays writes of the holder object, so that writers that start together all find the lock free.
type slowHolder struct {
	objects.Bucket
	delay time.Duration
}

func (b slowHolder) Put(ctx context.Context, name string, content []byte) error {
	if name == holderOf(clusterA) {
		retry.Pause(ctx, b.delay)
	}
	return b.Bucket.Put(ctx, name, content)
}

// The lock must exclude other writers even if the listing never shows a new lock and keeps showing a released lock. Time is simulated.
func TestLockWithLaggingListings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		exact := newStore(t)
		check(t, exact.Bucket.Put(t.Context(), locksOf(clusterA)+"released", []byte("\n")))
		stale := freezeListing(t, exact, locksOf(clusterA))
		check(t, exact.Bucket.Delete(t.Context(), locksOf(clusterA)+"released"))
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		var writers sync.WaitGroup
		var inside atomic.Int32
		for i := range 3 {
			s := Store{slowHolder{stale.Bucket, time.Duration(i+1) * time.Second}, stale.Place}
			writers.Go(func() {
				err := s.locked(ctx, clusterA, quietly, func(ctx context.Context) error {
					defer inside.Add(-1)
					if inside.Add(1) > 1 {
						return errors.New("two writers hold the lock")
					}
					retry.Pause(ctx, listingWait+5*time.Second)
					return ctx.Err()
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
		writers.Wait()
	})
}

func TestNewestOfSeveralClusters(t *testing.T) {
	restored := func(id, from string, state clusterv1.Restoration_State, created int64) *clusterv1.Cluster {
		return &clusterv1.Cluster{ClusterId: id, CreatedAt: time.Unix(created, 0).UnixNano(), Restoration: &clusterv1.Restoration{ClusterId: from, State: state}}
	}
	const loaded, done = clusterv1.Restoration_STATE_LOADED, clusterv1.Restoration_STATE_DONE
	// Cluster A has a backup taken at second 10. Every other cluster has one backup, taken a second after its creation.
	for name, test := range map[string]struct {
		others []*clusterv1.Cluster
		want   string
	}{
		"unrelated":                   {[]*clusterv1.Cluster{{ClusterId: clusterB}}, ""},
		"a copy":                      {[]*clusterv1.Cluster{restored(clusterB, clusterA, loaded, 20)}, ""},
		"caught up":                   {[]*clusterv1.Cluster{restored(clusterB, clusterA, done, 20)}, clusterB},
		"caught up beside a live one": {[]*clusterv1.Cluster{restored(clusterB, clusterA, done, 5)}, ""},
		"superseded, and came back":   {[]*clusterv1.Cluster{{ClusterId: clusterB, Predecessors: []string{clusterA}}}, clusterB},
		"restored twice in a row":     {[]*clusterv1.Cluster{restored(clusterB, clusterA, done, 20), restored(clusterC, clusterB, done, 30)}, clusterC},
		"two successors":              {[]*clusterv1.Cluster{restored(clusterB, clusterA, done, 20), restored(clusterC, clusterA, done, 30)}, ""},
	} {
		s := newStore(t)
		publishAt(t, s, &clusterv1.Cluster{ClusterId: clusterA}, 10)
		for _, other := range test.others {
			publishAt(t, s, other, time.Unix(0, other.GetCreatedAt()).Unix()+1)
		}
		e, err := s.Find(t.Context(), "")
		if e.Cluster != test.want || test.want == "" && !strings.Contains(fmt.Sprint(err), "several clusters") {
			t.Errorf("%s: found %v, %v; want cluster %q", name, e, err, test.want)
		}
	}
}

func TestFullErrors(t *testing.T) {
	for err, full := range map[error]bool{
		&os.PathError{Op: "write", Path: "x", Err: syscall.ENOSPC}:                    true,
		&os.PathError{Op: "write", Path: "x", Err: syscall.EDQUOT}:                    true,
		errors.New("refused by the object store:  (QuotaExceeded, status 403)"):       true,
		errors.New("Storage backend has reached its minimum free drive threshold."):   true,
		errors.New("refused by the object store: Denied. (AccessDenied, status 403)"): false,
	} {
		if errors.Is(markFull(err), ErrFull) != full {
			t.Errorf("%v: want full to be %t", err, full)
		}
	}
}

func TestTrimKeepsAWholeBackup(t *testing.T) {
	s, cluster := newStore(t), &clusterv1.Cluster{ClusterId: clusterA}
	first, second, third := publishAt(t, s, cluster, 1), publishAt(t, s, cluster, 2), publishAt(t, s, cluster, 3)
	check(t, s.trim(t.Context(), clusterA, 3, quietly))
	check(t, s.Bucket.Put(t.Context(), tablesOf(clusterA)+third.Tables()[0].GetName(), []byte("damaged")))
	if err := s.trim(t.Context(), clusterA, 1, quietly); !errors.Is(err, errDamaged) {
		t.Fatalf("the newest backup is damaged, and trim returns %v", err)
	}
	publishAt(t, s, cluster, 3)
	wantOnly(t, s, first, second, third)
	check(t, s.trim(t.Context(), clusterA, 2, quietly))
	wantOnly(t, s, second, third)
}

// fullUntilDelete is a bucket that rejects all writes until a manifest is deleted.
type fullUntilDelete struct {
	objects.Bucket
	room atomic.Bool
}

func (b *fullUntilDelete) Put(ctx context.Context, name string, content []byte) error {
	if !b.room.Load() {
		return syscall.ENOSPC
	}
	return b.Bucket.Put(ctx, name, content)
}

func (b *fullUntilDelete) Delete(ctx context.Context, name string) error {
	if strings.Contains(name, "/backups/") {
		b.room.Store(true)
	}
	return b.Bucket.Delete(ctx, name)
}

func TestTrimWithoutRoomForTheLock(t *testing.T) {
	s, cluster := newStore(t), &clusterv1.Cluster{ClusterId: clusterA}
	publishAt(t, s, cluster, 1)
	newest := publishAt(t, s, cluster, 2)
	check(t, Store{&fullUntilDelete{Bucket: s.Bucket}, s.Place}.trim(t.Context(), clusterA, 1, quietly))
	wantOnly(t, s, newest)
}

func TestTimesOfARecovery(t *testing.T) {
	const day, taken = int64(24 * time.Hour), int64(100 * 24 * time.Hour)
	marks := &raftlogv1.MoveMarks{LogTime: taken - 3*day}
	for name, test := range map[string]struct {
		group *nodev1.PinnedGroup
		want  int64
	}{
		"an older release": {&nodev1.PinnedGroup{Marks: marks}, taken - 3*day},
		"after a stop":     {&nodev1.PinnedGroup{Marks: marks, Lag: 2 * day}, taken - day},
		"a stopped node":   {&nodev1.PinnedGroup{Marks: marks, LagUnknown: true}, taken},
	} {
		b := Backup{Manifest: &nodev1.Manifest{Kind: nodev1.Manifest_KIND_REMAINS, TakenAt: taken, Parts: []*nodev1.BackupPart{{Group: test.group}}}}
		if r := b.Restoration(nil, ""); r.GetTakenAt() != test.want || r.GetSince() != 0 {
			t.Errorf("%s: %v", name, r)
		}
	}
}

func TestCheckFolder(t *testing.T) {
	s := newStore(t)
	places := Places(func(place string) (objects.Options, error) { return objects.Options{Folder: place}, nil })
	cluster := &clusterv1.Cluster{ClusterId: clusterA, Settings: &clusterv1.Settings{BackupTo: filepath.Join(s.Place, "missing")}}
	want := func(situation, text string) {
		t.Helper()
		if err := places.checkFolder(t.Context(), cluster); !strings.Contains(fmt.Sprint(err), text) {
			t.Errorf("%s: got %v, want %q", situation, err, text)
		}
	}
	const lacks, fine = "lacks the last backup", "<nil>"
	want("no folder", "if the directory is new, create it")
	cluster.Settings.BackupTo = s.Place
	want("before the first backup", fine)
	cluster.Backup = &clusterv1.BackupRecord{Id: time.Unix(2, 0).UTC().Format(idLayout), Place: s.Place, TakenAt: time.Now().UnixNano()}
	want("an empty mount point", lacks)
	publishAt(t, s, &clusterv1.Cluster{ClusterId: clusterB}, 1)
	want("only another cluster's backups", lacks)
	publishAt(t, s, cluster, 1)
	want("the last backup is too young to be seen", fine)
	cluster.Backup.TakenAt = time.Now().Add(-folderLag).UnixNano()
	want("only older backups", lacks)
	last := publishAt(t, s, cluster, 2)
	check(t, s.Bucket.Delete(t.Context(), recentOf(clusterA)))
	want("an older release wrote the last backup", fine)
	publishAt(t, s, cluster, 2)
	check(t, s.Remove(t.Context(), Entry{clusterA, last.GetId()}, quietly))
	want("an operator removed the last backup", fine)
	s = newStore(t)
	cluster.Settings.BackupTo, cluster.Backup.Place = s.Place, s.Place
	want("a new volume", lacks)
	publishAt(t, s, cluster, 3)
	want("a new volume with a backup by hand", fine)
}
