package heads

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/oklog/ulid/v2"
)

// New blocks join the end of a queue, and jobs take them from its front. So a head row holds only these two ends of a
// long queue, and pages hold the middle. Each page is written once and read once, so a block costs the same in a queue of
// any length (invariant backlog-costs-the-same).
//
//	head row   front ┐               ┌ end
//	pages            └ 7 ─ 8 ─ 9 ─ 10┘

// These numbers decide which rows replicas write, so they cannot change within a data format.
const (
	// pageBlocks is the number of entries in a page. All of them are queued.
	pageBlocks = 16
	// While a head has pages, its front has at least frontBlocks queued blocks: those of a job, and the one that follows.
	frontBlocks = Full + 1
)

// longBytes is the fixed part of a long head's row. After Head.Floor it has the number of queued blocks (4), and the
// fields of pages.
const longBytes = startedBytes + 4 + 4 + 8 + 4 + 8 + len(ulid.ULID{})

// pages describes the pages of a head. It is zero if there are none.
type pages struct {
	// split is the number of entries in the head row that come before the pages.
	split int
	// The pages have consecutive numbers.
	first       uint64
	count       int
	objectBytes uint64
	// newest is an upper bound on the ids in the pages.
	newest ulid.ULID
}

func (p pages) blocks() int { return p.count * pageBlocks }

func (p pages) append(to []byte) []byte {
	to = binary.BigEndian.AppendUint32(to, uint32(p.split))
	to = binary.BigEndian.AppendUint64(to, p.first)
	to = binary.BigEndian.AppendUint32(to, uint32(p.count))
	to = binary.BigEndian.AppendUint64(to, p.objectBytes)
	return append(to, p.newest[:]...)
}

func decodePages(b []byte) pages {
	return pages{
		split: int(binary.BigEndian.Uint32(b)), first: binary.BigEndian.Uint64(b[4:]), count: int(binary.BigEndian.Uint32(b[12:])),
		objectBytes: binary.BigEndian.Uint64(b[16:]), newest: ulid.ULID(b[24:]),
	}
}

// pageKey returns the key of the head's nth page.
func (h *Head) pageKey(n int) []byte {
	return binary.BigEndian.AppendUint64(h.appendPrefix(make([]byte, 0, 64)), h.pages.first+uint64(n))
}

// paged reports whether a block that the head row does not list is in a page. It looks for the block's own row, which
// saves reading the pages.
func (h *Head) paged(id ulid.ULID) (found bool) {
	if h.pages.count == 0 || id.Compare(h.pages.newest) > 0 {
		return false
	}
	if rows := h.tx.Bucket(blocksName); rows != nil {
		rows.Peek(append(h.appendPrefix(make([]byte, 0, 64)), id[:]...), func(row []byte) { found = len(row) > 0 })
	}
	return found
}

// appendPage appends the entries of the head's nth page to a list.
func (h *Head) appendPage(blocks []Block, n int) ([]Block, error) {
	want, ok := len(blocks)+pageBlocks, false
	if rows := h.tx.Bucket(blocksName); rows != nil {
		rows.Peek(h.pageKey(n), func(row []byte) { blocks, ok = decodeEntries(blocks, row) })
	}
	if !ok || len(blocks) != want {
		return nil, fmt.Errorf("%w: page %d of tenant %q, shard %d", errRow, h.pages.first+uint64(n), h.Tenant, h.Shard)
	}
	return blocks, nil
}

// Whole returns a head whose Blocks include those in pages. The caller must not change it.
func (h *Head) Whole() (_ *Head, err error) {
	if h.pages.count == 0 {
		return h, nil
	}
	whole := *h
	whole.pages = pages{}
	whole.Blocks = append(make([]Block, 0, h.Len()), h.Blocks[:h.pages.split]...)
	for n := range h.pages.count {
		if whole.Blocks, err = h.appendPage(whole.Blocks, n); err != nil {
			return nil, err
		}
	}
	whole.Blocks = append(whole.Blocks, h.Blocks[h.pages.split:]...)
	return &whole, nil
}

// Each calls fn for the head's blocks in queue order, until fn returns false. It reads pages only as far as needed.
func (h *Head) Each(fn func(Block) bool) (err error) {
	stops := func(b Block) bool { return !fn(b) }
	if slices.ContainsFunc(h.Blocks[:h.pages.split], stops) {
		return nil
	}
	var page []Block
	for n := range h.pages.count {
		if page, err = h.appendPage(page[:0], n); err != nil || slices.ContainsFunc(page, stops) {
			return err
		}
	}
	_ = slices.ContainsFunc(h.Blocks[h.pages.split:], stops)
	return nil
}

func countQueued(blocks []Block) (queued int) {
	for i := range blocks {
		if blocks[i].Queued {
			queued++
		}
	}
	return queued
}

// pageOut moves entries from the end of the head row into a new page, if there are enough. It takes only entries from
// before the given log time, because a new block may sort before others of the same time.
func (h *Open) pageOut(now int64) error {
	split := h.pages.split
	if h.pages.count == 0 {
		for queued := 0; split < len(h.Blocks) && queued < frontBlocks; split++ {
			queued += countQueued(h.Blocks[split : split+1])
		}
	}
	page := h.Blocks[split:min(split+pageBlocks, len(h.Blocks))]
	if len(page) < pageBlocks || page[pageBlocks-1].At >= now || countQueued(page) < pageBlocks {
		return nil
	}
	h.writer.value = appendEntries(h.writer.value[:0], page)
	if err := h.tx.Bucket(blocksName).Put(h.pageKey(h.pages.count), h.writer.value); err != nil {
		return err
	}
	for _, b := range page {
		h.pages.objectBytes += b.ObjectBytes
		if b.ID.Compare(h.pages.newest) > 0 {
			h.pages.newest = b.ID
		}
	}
	h.pages.split = split
	h.pages.count++
	h.Blocks = slices.Delete(h.Blocks, split, split+pageBlocks)
	return nil
}

// pageIn moves pages back into the head row, the first one first, for as long as the given function returns true.
func (h *Open) pageIn(more func() bool) error {
	for h.pages.count > 0 && more() {
		page, err := h.appendPage(nil, 0)
		if err != nil {
			return err
		}
		if err := h.tx.Bucket(blocksName).Delete(h.pageKey(0)); err != nil {
			return err
		}
		h.Blocks = slices.Insert(h.Blocks, h.pages.split, page...)
		for _, b := range page {
			h.pages.objectBytes -= b.ObjectBytes
		}
		h.pages.split += pageBlocks
		h.pages.first++
		h.pages.count--
		if h.pages.count == 0 {
			h.pages = pages{}
		}
		h.Changed()
	}
	return nil
}

// locate returns the position of a block in the head row, or -1 if the head lacks it. It moves the block there if needed.
func (h *Open) locate(id ulid.ULID) (int, error) {
	if at := h.find(id); at >= 0 || !h.paged(id) {
		return at, nil
	}
	err := h.pageIn(func() bool { return h.find(id) < 0 })
	return h.find(id), err
}

// refill restores the front's minimum of queued blocks.
func (h *Open) refill() error {
	return h.pageIn(func() bool { return countQueued(h.Blocks[:h.pages.split]) < frontBlocks })
}

// HasUpTo is like Head.HasUpTo, and also reads the pages. A nil head lists no block.
func (h *Open) HasUpTo(millis uint64) (found bool, err error) {
	if h == nil {
		return false, nil
	}
	err = h.Each(func(b Block) bool {
		found = b.ID.Time() <= millis
		return !found
	})
	return found, err
}
