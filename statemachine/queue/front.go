package queue

import "github.com/oklog/ulid/v2"

// front is the first blocks of a key, as far as a transaction has read them. Jobs take the oldest
// blocks: one walk tells that they wait, since when, and which is the oldest without them.
type front struct {
	// In order, also those that were taken, and when those came that were not.
	places []Place
	came   map[ulid.ULID]int64
}

// HasAll tells whether blocks wait, which are mostly the oldest that were not asked for yet.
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

// readAhead adds up to so many blocks to the front of a key.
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
	// What was taken before lies in front of the oldest, and costs a step each.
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
		if blocks--; blocks == 0 {
			break
		}
	}
	return nil
}

// cameAt returns when a block came, if it waits.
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

// oldestLeft returns when the oldest block of a key came, of which some were taken and some are left.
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
	return 0, errRow // the numbers say that there are blocks left
}

// oldest returns when the first block came that was not taken.
func (f *front) oldest() (at int64, found bool) {
	for f != nil && len(f.came) > 0 {
		if at, waits := f.came[f.places[0].ID]; waits {
			return at, true
		}
		f.places = f.places[1:]
	}
	return 0, false
}
