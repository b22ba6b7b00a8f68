package disk_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skerrydb/skerry/shardgroup/disk"
)

// A disk counts as slow if its syncs are persistently slow, and as healthy again only some time after they have recovered.
func TestLastingLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watch(t, &fakeFS{takes: 5 * time.Millisecond}, disk.Options{})
		defer w.Close()
		w.after(t, 30500*time.Millisecond, disk.Healthy, disk.Normal)
		takes := func(took time.Duration) { w.fs.set(func(f *fakeFS) { f.takes = took }) }
		// A latency spike of 6 s does not make the disk slow.
		takes(900 * time.Millisecond)
		w.after(t, 6*time.Second, disk.Healthy, disk.Normal)
		takes(5 * time.Millisecond)
		w.after(t, 30*time.Second, disk.Healthy, disk.Normal)
		takes(900 * time.Millisecond)
		if status := w.after(t, 10*time.Second, disk.Slow, disk.Normal); status.Sync != 900*time.Millisecond {
			t.Errorf("syncs take %s", status.Sync)
		}
		if got := w.value(t, "sync_seconds"); got != 0.9 {
			t.Errorf("the metric says %v", got)
		}
		// Short periods of fast syncs do not make the disk healthy again.
		for range 5 {
			takes(5 * time.Millisecond)
			w.after(t, 20*time.Second, disk.Slow, disk.Normal)
			takes(900 * time.Millisecond)
			w.after(t, 20*time.Second, disk.Slow, disk.Normal)
		}
		takes(5 * time.Millisecond)
		w.after(t, 2*time.Minute, disk.Slow, disk.Normal)
		w.after(t, 15*time.Second, disk.Healthy, disk.Normal)
		if want := []string{"healthy normal", "slow normal", "healthy normal"}; !slices.Equal(w.heard, want) {
			t.Errorf("heard %q", w.heard)
		}
	})
}

// Slow syncs of the Raft log make the disk slow, even if probes are fast.
func TestSyncsOfOthersCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watch(t, &fakeFS{takes: time.Millisecond}, disk.Options{})
		defer w.Close()
		for range 100 {
			time.Sleep(200 * time.Millisecond)
			w.Synced("d", 199*time.Millisecond)
			w.Synced("another", time.Hour)
		}
		if status := w.after(t, 0, disk.Slow, disk.Normal); status.Sync < 150*time.Millisecond || status.Sync > 199*time.Millisecond {
			t.Errorf("syncs take %s", status.Sync)
		}
	})
}
