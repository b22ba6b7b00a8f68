package objects_test

import (
	"context"
	"io/fs"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skerrydb/skerry/storage/objects"
)

// flakyFolder is a folder that can delay writes and reject deletes.
type flakyFolder struct {
	objects.Bucket
	slow, keeps atomic.Bool
	puts        atomic.Int32
}

func (m *flakyFolder) Put(ctx context.Context, name string, content []byte) error {
	m.puts.Add(1)
	if m.slow.Load() {
		time.Sleep(10 * time.Second)
	}
	return m.Bucket.Put(ctx, name, content)
}

func (m *flakyFolder) Delete(ctx context.Context, name string) error {
	if m.keeps.Load() {
		return fs.ErrPermission
	}
	return m.Bucket.Delete(ctx, name)
}

func TestWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		folder, err := objects.OpenFolder(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		cause := func(err error) objects.Cause {
			if err == nil {
				return ""
			}
			return objects.CauseOf(err)
		}
		store := &flakyFolder{Bucket: folder}
		var changes []objects.Cause
		watched := objects.Watch(t.Context(), store, func(err error) { changes = append(changes, cause(err)) })
		ask := func(want objects.Cause) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
			defer cancel()
			if err := watched.Fault(ctx); cause(err) != want {
				t.Errorf("got %v, want %q", err, want)
			}
		}
		ask("")
		ask("")
		time.Sleep(time.Hour)
		if store.puts.Load() != 1 {
			t.Errorf("a bucket that works was checked %d times", store.puts.Load())
		}
		store.keeps.Store(true)
		ask(objects.CauseDenied)
		time.Sleep(100 * time.Second)
		left := 0
		for range folder.List(t.Context(), objects.ListOptions{}) {
			left++
		}
		if left != 1 || store.puts.Load() != 5 {
			t.Errorf("%d checks have left %d objects", store.puts.Load(), left)
		}
		store.keeps.Store(false)
		time.Sleep(time.Minute)
		store.slow.Store(true)
		ask(objects.CauseSlow)
		store.slow.Store(false)
		time.Sleep(time.Minute)
		synctest.Wait()
		if want := []objects.Cause{"", objects.CauseDenied, "", objects.CauseSlow, ""}; !slices.Equal(changes, want) {
			t.Errorf("changes %q, want %q", changes, want)
		}
	})
}
