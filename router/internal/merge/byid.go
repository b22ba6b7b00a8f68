package merge

import (
	"errors"
	"fmt"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

// ByID looks up blocks of one tenant and shard by id, in up to three rounds. It reads the tenant's group first. If blocks are missing,
// it reads the outbox of the shard's stream. Finally it reads the tenant's group again, because blocks may have moved there between the
// first two reads. Usually the first round finds all blocks.
type ByID struct {
	size *Size
	ids  []string // in the order of the response

	mu     sync.Mutex
	places []fanout.Span // the spans to read in this round and the following ones
	rest   []string
	blocks map[string][]byte
}

// NewByID prepares a lookup of the blocks in a list.
func NewByID(list *metastorev1.BlockList, size *Size) *ByID {
	f := &ByID{size: size, ids: list.GetBlocks(), rest: list.GetBlocks(), blocks: map[string][]byte{}}
	home, stream := fanout.PointSpan(list.GetTenant(), list.GetShard()), fanout.PointSpan("", list.GetShard())
	f.places = []fanout.Span{home}
	if home != stream {
		f.places = []fanout.Span{home, stream, home}
	}
	return f
}

// First returns the span to read in the first round, which covers only the blocks' tenant and shard.
func (f *ByID) First() []fanout.Span { return f.places[:1] }

// Missing returns the ids that have not been found yet. It takes the lock because the slower of two hedged calls may still be
// running, and may call Missing, during the next round.
func (f *ByID) Missing() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.rest
}

func (f *ByID) Add(blocks [][]byte) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	bytes := 0
	for _, block := range blocks {
		id, err := encodedID(block)
		if err != nil {
			return err
		}
		f.blocks[id] = block
		bytes += recordSize(block)
	}
	return f.size.Add(bytes)
}

// Next ends a round. It returns the span in which to look for the missing blocks, or nil if the lookup is finished.
func (f *ByID) Next() ([]fanout.Span, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var rest []string
	for _, id := range f.rest {
		if f.blocks[id] == nil {
			rest = append(rest, id)
		}
	}
	f.rest, f.places = rest, f.places[1:]
	if len(rest) == 0 || len(f.places) == 0 {
		return nil, nil
	}
	return f.places[:1], nil
}

// Answer returns the encoded blocks, in the order of the response.
func (f *ByID) Answer() [][]byte {
	blocks := make([][]byte, 0, len(f.blocks))
	for _, id := range f.ids {
		if block := f.blocks[id]; block != nil {
			blocks = append(blocks, block)
		}
	}
	return blocks
}

// encodedID extracts the id from an encoded block. That is cheap, because the id is one of the first fields.
func encodedID(block []byte) (string, error) {
	const idField = 2
	for rest := block; len(rest) > 0; {
		number, kind, n := protowire.ConsumeField(rest)
		if n < 0 {
			return "", fmt.Errorf("a group returned a corrupt block: %w", protowire.ParseError(n))
		}
		if number == idField && kind == protowire.BytesType {
			_, _, tag := protowire.ConsumeTag(rest)
			id, _ := protowire.ConsumeBytes(rest[tag:])
			return string(id), nil
		}
		rest = rest[n:]
	}
	return "", errors.New("a group returned a block without an id")
}
