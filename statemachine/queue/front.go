package queue

import "github.com/oklog/ulid/v2"

// front caches the oldest blocks of one queue, as far as the transaction has read them. Jobs take the oldest blocks, so a single
// scan answers three questions: whether a job's blocks are queued, when they arrived, and which block will be the oldest once they
// are taken.
type front struct {
	// f.places lists the blocks in queue order, including those that jobs have taken. f.came has the arrival times of the blocks
	// that are still queued.
	places []Place
	came   map[ulid.ULID]int64
}

// HasAll reports whether all the blocks are queued. It is fastest when each call asks about the next oldest blocks of the queue.
func (w *Writer) HasAll(key Key, ids []ulid.ULID) (bool, error) {
	k, err := w.of(key)
	if err != nil || len(ids) == 0 || k.now.blocks == 0 {
		return len(ids) == 0, err
	}
	if err := w.readAhead(k, len(ids)+1); err != nil {
		return false, err
	}
	for _, id := range ids {
		if _, waits, err := w.cameAt(k, id); err != nil || !waits {
			return false, err
		}
	}
	return true, nil
}

// readAhead reads up to the given number of further blocks from a queue into the cache of its oldest blocks.
func (w *Writer) readAhead(k *known, blocks int) error {
	f := w.fronts[k.key]
	if f == nil {
		if w.fronts == nil {
			w.fronts = map[Key]*front{}
		}
		f = &front{came: make(map[ulid.ULID]int64, blocks)}
		w.fronts[k.key] = f
	}
	prefix := row(k.prefix, tagBlock, nil)
	// Start at the oldest queued block, so that the cursor does not step over the deleted rows before it.
	from := appendTime(prefix[:len(prefix):len(prefix)], k.now.oldest)
	if n := len(f.places); n > 0 {
		from = append(f.places[n-1].append(from[:len(prefix)]), 0)
	}
	cursor := w.blocks().PrefixCursor(prefix)
	defer cursor.Release()
	for found, _ := cursor.Seek(from); found != nil; found, _ = cursor.Next() {
		place, err := decodePlace(found[len(prefix):])
		if err != nil {
			return err
		}
		f.places, f.came[place.ID] = append(f.places, place), place.At
		blocks--
		if blocks == 0 {
			break
		}
	}
	return nil
}

// cameAt returns a block's arrival time, and whether the block is queued.
func (w *Writer) cameAt(k *known, id ulid.ULID) (at int64, waits bool, err error) {
	if f := w.fronts[k.key]; f != nil {
		if at, waits := f.came[id]; waits {
			return at, true, nil
		}
	}
	switch stored := w.blocks().Get(w.row(k, tagID, id[:])); {
	case stored == nil:
		return 0, false, nil
	case len(stored) != 8:
		return 0, false, errRow
	default:
		return decodeTime(stored), true, nil
	}
}

// oldestLeft returns the arrival time of a queue's oldest remaining block, after jobs have taken some blocks. At least one block
// must remain.
func (w *Writer) oldestLeft(k *known) (int64, error) {
	if at, found := w.fronts[k.key].oldest(); found {
		return at, nil
	}
	if err := w.readAhead(k, 1); err != nil {
		return 0, err
	}
	if at, found := w.fronts[k.key].oldest(); found {
		return at, nil
	}
	return 0, errRow // the queue's block count says that a block must be left
}

// oldest returns the arrival time of the first cached block that is still queued.
func (f *front) oldest() (at int64, found bool) {
	for f != nil && len(f.came) > 0 {
		if at, waits := f.came[f.places[0].ID]; waits {
			return at, true
		}
		f.places = f.places[1:]
	}
	return 0, false
}
