package merge

import (
	"cmp"
	"container/heap"
	"context"
	"crypto/sha256"
	"slices"
	"strings"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/proto/wirecodec"
)

// Blocks collects the blocks of a query, as one sorted list for each group's response. If a stream or a tenant's shard is read more than once, only the blocks
// from the latest read are kept.
type Blocks struct {
	size *Size

	mu    sync.Mutex
	lists [][]*nodev1.EncodedBlock
	marks watermarks
}

// NewBlocks returns an empty collection. The blocks that are added to it count towards the given size limit.
func NewBlocks(size *Size) *Blocks { return &Blocks{size: size} }

// Add stores one group's response, whose blocks must be sorted.
func (f *Blocks) Add(answer *nodev1.QueryBlocksResponse) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lists = append(f.lists, answer.GetBlocks())
	f.marks.add(answer.GetWatermarks())
	return f.size.Add(encodedSizes(answer.GetBlocks()))
}

func (f *Blocks) stale() stale { return f.marks.stale(true) }

func (f *Blocks) forget(spans spanSet) {
	f.marks.forget(spans)
	f.drop(func(block *nodev1.EncodedBlock) bool { return spans.holds(placeOf(block)) })
}

func (f *Blocks) reset() {
	f.marks = watermarks{}
	f.drop(func(*nodev1.EncodedBlock) bool { return true })
	f.lists = nil
}

func (f *Blocks) drop(which func(*nodev1.EncodedBlock) bool) {
	for i, list := range f.lists {
		before := encodedSizes(list)
		f.lists[i] = slices.DeleteFunc(list, which)
		f.size.release(before - encodedSizes(f.lists[i]))
	}
}

// placeOf returns the hash value under which a block was found: that of its stream if the block is waiting in the stream's outbox, and otherwise that of its
// own tenant and shard.
func placeOf(block *nodev1.EncodedBlock) (clusterv1.Keyspace, uint64) {
	if block.GetTransfer() != 0 {
		return clusterv1.BlockPoint("", block.GetShard())
	}
	return clusterv1.BlockPoint(block.GetTenant(), block.GetShard())
}

// visible merges the lists of blocks. It omits a block in a stream's outbox if the tenant's group had already accepted that block's transfer, because the
// response of the tenant's group then holds the same data. The caller must first reread everything that Blocks.stale returns.
func (f *Blocks) visible() ([]*nodev1.EncodedBlock, error) {
	waiting := func(block *nodev1.EncodedBlock) bool { return block.GetTransfer() != 0 }
	if slices.ContainsFunc(f.lists, func(list []*nodev1.EncodedBlock) bool { return slices.ContainsFunc(list, waiting) }) {
		issued, accepted := f.marks.issuedByPair(), f.marks.acceptedByPair()
		var fault error
		f.drop(func(block *nodev1.EncodedBlock) bool {
			if !waiting(block) {
				return false
			}
			pair := transferPair{block.GetShard(), block.GetTenant()}
			row := issued[pair]
			if block.GetTransfer() > row.GetIssued() {
				fault = status.Errorf(codes.Internal, "block %s is in transfer %d of stream %d, but the stream has issued only %d transfers",
					block.GetId(), block.GetTransfer(), pair.stream, row.GetIssued())
			}
			return !accepted[pair].less(watermark{row.GetIncarnation(), block.GetTransfer()})
		})
		if fault != nil {
			return nil, fault
		}
	}
	return mergeBlocks(f.lists), nil
}

// Answer returns the encoded blocks, in the order of the response.
func (f *Blocks) Answer() ([][]byte, error) {
	merged, err := f.visible()
	blocks := make([][]byte, len(merged))
	for i, block := range merged {
		blocks[i] = block.GetBlock()
	}
	return blocks, err
}

func (f *Blocks) sum() ([sha256.Size]byte, error) {
	blocks, err := f.Answer()
	hash := sha256.New()
	var head []byte
	for _, block := range blocks {
		head = appendHead(head[:0], block)
		hash.Write(head)
		hash.Write(block)
	}
	return [sha256.Size]byte(hash.Sum(nil)), err
}

func encodedSizes(blocks []*nodev1.EncodedBlock) int {
	total := 0
	for _, block := range blocks {
		total += recordSize(block.GetBlock())
	}
	return total
}

// CompareBlocks defines the order of blocks in responses: by tenant (the empty tenant first), then shard, then id.
func CompareBlocks(a, b *nodev1.EncodedBlock) int {
	return cmp.Or(
		strings.Compare(a.GetTenant(), b.GetTenant()),
		cmp.Compare(a.GetShard(), b.GetShard()),
		strings.Compare(a.GetId(), b.GetId()),
	)
}

// mergeBlocks merges sorted lists of blocks, and drops duplicates. It consumes the lists.
func mergeBlocks(lists [][]*nodev1.EncodedBlock) []*nodev1.EncodedBlock {
	heads := make(blockHeads, 0, len(lists))
	total := 0
	for _, list := range lists {
		total += len(list)
		if len(list) > 0 {
			heads = append(heads, list)
		}
	}
	heap.Init(&heads)
	merged := make([]*nodev1.EncodedBlock, 0, total)
	for len(heads) > 0 {
		block := heads[0][0]
		if len(merged) == 0 || CompareBlocks(merged[len(merged)-1], block) != 0 {
			merged = append(merged, block)
		}
		heads[0] = heads[0][1:]
		if len(heads[0]) == 0 {
			heap.Pop(&heads)
		} else {
			heap.Fix(&heads, 0)
		}
	}
	return merged
}

// blockHeads is a heap of non-empty block lists, ordered by the first block of each list.
type blockHeads [][]*nodev1.EncodedBlock

func (h blockHeads) Len() int           { return len(h) }
func (h blockHeads) Less(i, j int) bool { return CompareBlocks(h[i][0], h[j][0]) < 0 }
func (h blockHeads) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *blockHeads) Push(x any)        { *h = append(*h, x.([]*nodev1.EncodedBlock)) }
func (h *blockHeads) Pop() any {
	last := len(*h) - 1
	list := (*h)[last]
	*h = (*h)[:last]
	return list
}

// blocksField is the field number of the blocks in both QueryMetadataResponse and GetBlockMetadataResponse.
//
// The router does not decode blocks. On the wire, a repeated field is one record (tag, length, bytes) for each element, so the
// concatenated records are a valid response. They are attached as the message's unknown fields, which every encoder copies verbatim. A
// gRPC client sees a normal response, but code that reads the message in this process sees no blocks.
const blocksField = 1

// recordSize returns the size of an encoded block in a response, including its tag and length.
func recordSize(block []byte) int {
	return protowire.SizeTag(blocksField) + protowire.SizeBytes(len(block))
}

// appendHead appends the tag and the length that precede an encoded block in a response.
func appendHead(to, block []byte) []byte {
	return protowire.AppendVarint(protowire.AppendTag(to, blocksField, protowire.BytesType), uint64(len(block)))
}

// Attach adds encoded blocks to an empty response without decoding them; see blocksField. The blocks of a large response are passed to gRPC without a copy, so
// the caller must not modify them afterwards.
func Attach(ctx context.Context, response proto.Message, blocks [][]byte) {
	size, content := 0, 0
	for _, block := range blocks {
		size, content = size+recordSize(block), content+len(block)
	}
	share := wirecodec.ShareOf(ctx)
	if size < sharedBytes || !share.Counted() {
		raw := make([]byte, 0, size)
		for _, block := range blocks {
			raw = append(appendHead(raw, block), block...)
		}
		response.ProtoReflect().SetUnknown(protoreflect.RawFields(raw))
		return
	}
	// The pieces point into one array, because each slice that is stored in an interface would need an allocation.
	heads, parts, pieces := make([]byte, 0, size-content), make([]mem.SliceBuffer, 2*len(blocks)), make(mem.BufferSlice, 2*len(blocks))
	for i, block := range blocks {
		start := len(heads)
		heads = appendHead(heads, block)
		parts[2*i], parts[2*i+1] = heads[start:], block
		pieces[2*i], pieces[2*i+1] = &parts[2*i], &parts[2*i+1]
	}
	share.Send(pieces)
}

// sharedBytes is the response size at which Attach stops copying the blocks.
const sharedBytes = 128 << 10
