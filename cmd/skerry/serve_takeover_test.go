package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/cmd/internal/migrate/pyroscopedb/pyroscopedbtest"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// livingMetastore simulates the metastore that is being replaced. It accepts blocks, but fails some attempts to add one. It recovers
// a dead letter as Pyroscope does: it adds the block, and then deletes the dead letter.
type livingMetastore struct {
	bucket objects.Bucket

	mu      sync.Mutex
	stopped bool
	tries   int
	blocks  map[string]*metastorev1.BlockMeta
}

var errNotTaken = errors.New("not taken")

// add refuses every fifth attempt. Once the metastore is stopped, it refuses all attempts.
func (m *livingMetastore) add(block *metastorev1.BlockMeta) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.tries++
	if m.stopped || m.tries%5 == 0 {
		return errNotTaken
	}
	m.blocks[block.Id] = block
	return nil
}

// recover makes one pass over the dead letters. No work is in flight when it returns.
func (m *livingMetastore) recover(ctx context.Context) error {
	for e, err := range m.bucket.List(ctx, objects.ListOptions{Prefix: "dlq/"}) {
		if err != nil {
			return err
		}
		content, err := m.bucket.Get(ctx, e.Name, 1<<20)
		if errors.Is(err, objects.ErrNotFound) {
			continue // another process has recovered this dead letter
		}
		block := &metastorev1.BlockMeta{}
		if err := errors.Join(err, block.UnmarshalVT(content)); err != nil {
			return err
		}
		m.mu.Lock()
		m.blocks[block.Id] = block
		m.mu.Unlock()
		if err := m.bucket.Delete(ctx, e.Name); err != nil {
			return err
		}
	}
	return nil
}

// file writes the metastore's current database, and returns its path.
func (m *livingMetastore) file(t *testing.T) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return source(t, func(w *pyroscopedbtest.Writer) {
		for _, block := range m.blocks {
			w.Add(block)
		}
	})
}

// segmentWriter adds segments continuously, and writes a dead letter for each add that fails.
type segmentWriter struct {
	bucket objects.Bucket

	mu      sync.Mutex
	to      func(*metastorev1.BlockMeta) error
	written []*metastorev1.BlockMeta
}

func (w *segmentWriter) address(to func(*metastorev1.BlockMeta) error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.to = to
}

func (w *segmentWriter) count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.written)
}

// more waits until count more segments have been written.
func (w *segmentWriter) more(t *testing.T, count int) {
	t.Helper()
	until := w.count() + count
	soon(t, fmt.Sprintf("%d segments", count), func() bool { return w.count() >= until })
}

func (w *segmentWriter) run(ctx context.Context) error {
	for n := 0; ctx.Err() == nil; n++ {
		now := time.Now().UnixMilli()
		block := &metastorev1.BlockMeta{
			FormatVersion: 1, Id: ulid.MustNew(uint64(now), ulid.DefaultEntropy()).String(), Shard: uint32(n % 3), MinTime: now, MaxTime: now, Size: 100, CreatedBy: 1,
			StringTable: []string{"", "writer", "acme", "shop"},
			Datasets:    []*metastorev1.Dataset{{Tenant: 2, Name: 3, MinTime: now, MaxTime: now, Size: 100}},
		}
		w.mu.Lock()
		to := w.to
		w.mu.Unlock()
		if to(block) != nil {
			content, err := block.MarshalVT()
			if err == nil {
				name := blockobject.DeadLetterOf("", block.Shard, 0, ulid.MustParse(block.Id)).Name()
				err = w.bucket.Put(context.WithoutCancel(ctx), name, content)
			}
			if err != nil {
				return err
			}
		}
		w.mu.Lock()
		w.written = append(w.written, block)
		w.mu.Unlock()
		time.Sleep(time.Millisecond) // limits the write rate
	}
	return nil
}

// soon waits for a condition.
func soon(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited too long: %s", what)
		}
	}
}

func countLetters(t *testing.T, bucket objects.Bucket) (count int) {
	t.Helper()
	for _, err := range bucket.List(t.Context(), objects.ListOptions{Prefix: "dlq/"}) {
		if err != nil {
			t.Fatal(err)
		}
		count++
	}
	return count
}

// leavesAlone waits for two sweeps of the dead letters, and checks that they added no block.
func (s *serverProcess) leavesAlone(held uint64) {
	s.t.Helper()
	sweeps := func() (count int) {
		_, metrics := s.get("/metrics")
		_, text, _ := strings.Cut(metrics, `skerry_dlq_sweeps_total{result="left_alone"} `)
		fmt.Sscan(text, &count) //nolint:errcheck // count stays 0 on an error
		return count
	}
	before := sweeps()
	soon(s.t, "sweeps", func() bool { return s.blocksHeld() > held || sweeps() >= before+2 })
	if got := s.blocksHeld(); got != held {
		s.t.Fatalf("a cluster took %d blocks from the living metastore", got-held)
	}
}

// This test follows the steps for taking over from Pyroscope while a writer keeps adding. The new clusters must not take any dead
// letters away from the running metastore. At the end Skerry must have each segment exactly once.
func TestTakeOverFromALivingMetastore(t *testing.T) {
	dir := t.TempDir()
	bucket, err := objects.OpenFolder(dir)
	if err != nil {
		t.Fatal(err)
	}
	shared := []string{"-storage.filesystem.dir", dir, "-metastore.index.dlq-recovery-check-interval", "1s"}
	old := &livingMetastore{bucket: bucket, blocks: map[string]*metastorev1.BlockMeta{}}
	w := &segmentWriter{bucket: bucket, to: old.add}
	ctx, stop := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	writing.Go(func() {
		if err := w.run(ctx); err != nil {
			t.Error(err)
		}
	})
	defer writing.Wait()
	defer stop()

	// Steps 1 and 2: start a cluster on the same bucket, and another one for a rehearsal.
	s, rehearsal := startServe(t, t.TempDir(), shared...), startServe(t, t.TempDir(), shared...)
	w.more(t, 100)
	file := old.file(t)
	importing(t, rehearsal, exitOK, "-boltdb", file, "-dry-run")
	imported := importing(t, rehearsal, exitOK, "-boltdb", file).Blocks.Added
	rehearsal.leavesAlone(imported)
	s.leavesAlone(0)
	rehearsal.stop()

	// Step 3: stop the old metastore. From now on all segments become dead letters, which wait in the bucket.
	old.mu.Lock()
	old.stopped = true
	old.mu.Unlock()
	if err := old.recover(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.more(t, 50)

	// Steps 4 and 5: import the old metastore's database, and take over.
	importing(t, s, exitOK, "-boltdb", old.file(t))
	if countLetters(t, bucket) == 0 {
		t.Error("an import made the cluster take over the dead letters")
	}
	w.address(s.add)
	w.more(t, 50)
	stop()
	writing.Wait()
	soon(t, "the dead letters to be recovered", func() bool { return countLetters(t, bucket) == 0 })
	wantAll(t, s, w.written)
	if got := s.blocksHeld(); got != uint64(len(w.written)) {
		t.Errorf("the cluster holds %d blocks, want the %d that were written", got, len(w.written))
	}
}
