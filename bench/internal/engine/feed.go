package engine

import (
	"context"
	"sync"

	"github.com/skerrydb/skerry/bench/generate"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// feedAhead is the number of entries that are generated in advance. A separate goroutine generates them, so that this work does not
// count as the engine's time.
const feedAhead = 64

// Feed generates Raft log entries.
type Feed struct {
	// Entries is closed after the last entry.
	Entries chan Entry
	stop    context.CancelFunc
	running sync.WaitGroup
}

// Entry is an encoded log entry that adds blocks.
type Entry struct {
	Encoded []byte
	Blocks  uint64
	Err     error
}

// NewFeed generates entries that add the blocks [first, limit) in order, with the given number of blocks in each entry.
func NewFeed(ctx context.Context, g *generate.Generator, first, limit, each uint64) *Feed {
	ctx, stop := context.WithCancel(ctx)
	f := &Feed{Entries: make(chan Entry, feedAhead), stop: stop}
	f.running.Go(func() {
		defer close(f.Entries)
		for at := first; at < limit; at += each {
			e := Entry{Blocks: min(each, limit-at)}
			e.Encoded, e.Err = encodeBlocks(g, at, e.Blocks)
			select {
			case f.Entries <- e:
			case <-ctx.Done():
				return
			}
		}
	})
	return f
}

func encodeBlocks(g *generate.Generator, first, count uint64) ([]byte, error) {
	commands := make([]*raftlogv1.Command, count)
	for i := range count {
		var err error
		if commands[i], err = add(g.Block(first+i), first+i); err != nil {
			return nil, err
		}
	}
	return encode(commands...)
}

// End stops the feed and waits for its goroutine to exit.
func (f *Feed) End() {
	f.stop()
	f.running.Wait()
}
