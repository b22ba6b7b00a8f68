package raftlog

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/lni/dragonboat/v4/raftpb"
)

// replica is what is known of one replica's log.
type replica struct {
	id
	// What is durable of term, vote and commit index, and what they are.
	saved, state raftpb.State
	// Index of the last entry, 0 for none, and of the last snapshot record.
	last, snapshot uint64
	// No change of membership has a higher index; see mustStore.
	change uint64
	// Of the entries that are in the journal. All others are rows.
	places places

	// What the rows do not say yet: from which index on entries were replaced (0: none), and
	// whether the state and the places have changed.
	replaced            uint64
	newState, newPlaces bool
}

// replica returns one, with what is stored of it.
func (l *Log) replica(of id) (*replica, error) {
	if l.failed != nil {
		return nil, l.failed
	}
	if r := l.replicas[of]; r != nil {
		return r, nil
	}
	r, err := l.load(of)
	if err != nil {
		return nil, fmt.Errorf("the Raft log of group %d: %w", of.ShardID, err)
	}
	l.replicas[of] = r
	return r, nil
}

func (l *Log) load(of id) (*replica, error) {
	r := &replica{id: of}
	var snapshot raftpb.Snapshot
	if _, err := l.get(kindState, of, &r.saved); err != nil {
		return nil, err
	}
	if _, err := l.get(kindSnapshot, of, &snapshot); err != nil {
		return nil, err
	}
	row, err := l.row(rowKey(kindPlaces, of))
	if err != nil {
		return nil, err
	}
	var ok bool
	if r.places, ok = decodePlaces(row); !ok {
		return nil, damaged(l.journal.dir, "the places of the entries in it are malformed")
	}
	iterator, err := l.entries(of, 0, 0)
	if err != nil {
		return nil, err
	}
	if iterator.Last() {
		r.last = indexOf(iterator.Key())
	}
	if n := len(r.places); n > 0 {
		r.last = max(r.last, r.places[n-1].index)
	}
	// What the entries are is not looked up.
	r.change = r.last
	r.state, r.snapshot = r.saved, snapshot.Index
	return r, iterator.Close()
}

// take notes an update's state, and that its entries follow. It reports whether anything of
// that must be durable.
func (r *replica) take(u *raftpb.Update) bool {
	if !raftpb.IsEmptyState(u.State) {
		r.state = u.State
	}
	if len(u.EntriesToSave) == 0 {
		return r.mustStore()
	}
	first := u.EntriesToSave[0].Index
	r.replaceFrom(first)
	r.change = min(r.change, first-1)
	for i := range u.EntriesToSave {
		if u.EntriesToSave[i].Type == raftpb.ConfigChangeEntry {
			r.change = u.EntriesToSave[i].Index
		}
	}
	return true
}

// mustStore reports whether the state is more than a commit index that a quorum would
// find out again. A change of membership says who the quorum is: once it is committed,
// those that left may forget the group, and no vote of theirs can be had any more.
func (r *replica) mustStore() bool {
	return r.state.Term != r.saved.Term || r.state.Vote != r.saved.Vote ||
		r.state.Commit != r.saved.Commit && r.saved.Commit < r.change
}

// keepState notes that a replica's state is about to be durable.
func (r *replica) keepState() {
	r.newState = r.newState || r.state != r.saved
	r.saved = r.state
}

// replaceFrom drops the entries from an index on, which is at least 1.
func (r *replica) replaceFrom(index uint64) {
	if index > r.last {
		return
	}
	r.keepPlaces(r.places[:r.places.from(index)])
	if r.last = index - 1; r.replaced == 0 || index < r.replaced {
		r.replaced = index
	}
}

// placed notes where the entry is that follows the last one.
func (r *replica) placed(at place) {
	r.places, r.newPlaces, r.last = append(r.places, at), true, at.index
}

// keepPlaces drops all others.
func (r *replica) keepPlaces(some places) {
	r.newPlaces = r.newPlaces || len(some) < len(r.places)
	r.places = some
}

// dropReplaced takes the rows of entries away that others have replaced.
func (r *replica) dropReplaced(batch *pebble.Batch) error {
	from := r.replaced
	if r.replaced = 0; from == 0 {
		return nil
	}
	return batch.DeleteRange(entryKey(r.id, from), entriesEnd(r.id), nil)
}

// seal brings the replica's rows up to date.
func (r *replica) seal(batch *pebble.Batch) error {
	err := r.dropReplaced(batch)
	if err == nil && r.newState {
		err = putState(batch, r.id, r.saved)
	}
	switch {
	case err != nil || !r.newPlaces:
	case len(r.places) == 0:
		err = batch.Delete(rowKey(kindPlaces, r.id), nil)
	default:
		err = batch.Set(rowKey(kindPlaces, r.id), r.places.encode(), nil)
	}
	r.newState, r.newPlaces = false, false
	return err
}
