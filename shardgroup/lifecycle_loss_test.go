package shardgroup_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/transport"
)

// ownTransport gives a node Skerry's Raft transport, as in production.
func ownTransport(t *testing.T, o *shardgroup.Options) {
	t.Helper()
	factory, err := transport.NewFactory(transport.Options{}, zap.NewNop(), prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	o.Transport = factory
}

// A disk has lost synced writes. The node fails with an error that says what to do, and does not vote, even after a restart.
func TestLogLosesItsEnd(t *testing.T) {
	t.Parallel() // the test spends most of its time waiting
	f := newCrew(t)
	f.change = func(o *shardgroup.Options) { ownTransport(t, o) }
	f.found("a", "b", "c")
	f.add(f.node("a"), 0, 3)
	f.stop("c")
	dir, before := filepath.Join(f.dir, "c"), t.TempDir()
	halves := []string{"raft", "store"}
	for _, half := range halves {
		if err := os.CopyFS(filepath.Join(before, half), os.DirFS(filepath.Join(dir, half))); err != nil {
			t.Fatal(err)
		}
	}
	c := f.start("c", nil)
	// Only a leader remembers what its followers acknowledged, so node c must not be the leader.
	if err := c.Drain(t.Context()); err != nil {
		t.Fatal(err)
	}
	blocks := f.add(f.node("a"), 3, 9)
	wantBlocks(t, c, rangeMapSoon(t, c), blocks)
	lost := c.ID()
	f.stop("c")
	for _, half := range halves {
		if err := errors.Join(os.RemoveAll(filepath.Join(dir, half)), os.CopyFS(filepath.Join(dir, half), os.DirFS(filepath.Join(before, half)))); err != nil {
			t.Fatal(err)
		}
	}
	c, err := f.open("c", nil)
	if err != nil {
		t.Fatal(err)
	}
	wantFault(t, c, "the Raft log lost its last entries")
	f.stop("c")
	for range 2 {
		_, err := f.open("c", nil)
		wantRefusal(t, "a log that lost its end", err, "skerry replace "+lost)
	}
	wantBlocks(t, f.node("b"), rangeMapSoon(t, f.node("b")), blocks)
}
