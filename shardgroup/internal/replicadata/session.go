package replicadata

import (
	"context"
	"fmt"
	"sync"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

const (
	sessionsMax = 16
	holdMax     = 30 * time.Second
)

var errOver = fmt.Errorf("%w: the node has released the state that it had pinned for the backup: "+
	"the node restarted, or the session was idle for %s", fault.ErrUnwanted, idleTimeout)

// session holds the read-only snapshots of groups ("pinned states") that one backup keeps open on this node.
type session struct {
	expiry *time.Timer
	// heldUntil is guarded by Scans.mu.
	heldUntil time.Time

	mu sync.Mutex
	// states is nil after the session has ended.
	states map[uint64]*kv.Tx
	// reading is the current scan. A session reads one group at a time.
	reading *tables
}

// Keep starts or renews a backup session. If hold is true, the node pauses block transfers between groups, for at most holdMax.
func (s *Scans) Keep(id string, hold bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closed:
		return errClosed
	case s.sessions[id] != nil:
		s.sessions[id].expiry.Reset(idleTimeout)
	case len(s.sessions) >= sessionsMax:
		return fmt.Errorf("%w: %d backups are already reading from the node: wait for one to finish", fault.ErrUnwanted, sessionsMax)
	default:
		s.sessions[id] = &session{states: map[uint64]*kv.Tx{}, expiry: time.AfterFunc(idleTimeout, func() { s.End(id) })}
	}
	s.sessions[id].heldUntil = (time.Time{})
	if hold {
		s.sessions[id].heldUntil = time.Now().Add(holdMax)
	}
	return nil
}

// Held reports whether any session has paused the delivery of transfers.
func (s *Scans) Held() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, one := range s.sessions {
		if time.Now().Before(one.heldUntil) {
			return true
		}
	}
	return false
}

// within calls the given function with the session locked.
func (s *Scans) within(id string, do func(*session) error) (err error) {
	s.mu.Lock()
	one := s.sessions[id]
	s.mu.Unlock()
	if one == nil {
		return errOver
	}
	one.mu.Lock()
	defer one.mu.Unlock()
	if one.states == nil {
		return errOver
	}
	defer kv.Unreadable(&err)
	return do(one)
}

// End releases the pinned states of a session, if the session exists.
func (s *Scans) End(id string) {
	_ = s.within(id, func(one *session) error {
		one.expiry.Stop()
		one.reading.close()
		for _, tx := range one.states {
			_ = tx.Rollback() // the transaction is read-only
		}
		one.states = nil
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.sessions, id)
		return nil
	})
}

// Pin pins the current state of a group, unless the session has already pinned that group.
func (s *Scans) Pin(id string, group uint64, db *kv.DB) (described *nodev1.PinnedGroup, err error) {
	err = s.within(id, func(one *session) error {
		if one.states[group] == nil {
			tx, err := db.Begin(false)
			if err != nil {
				return err
			}
			one.states[group] = tx
		}
		state, err := statemachine.Pin(one.states[group])
		if err == nil {
			described, err = state.Describe()
		}
		return err
	})
	return described, err
}

// Read returns a table of a pinned state.
func (s *Scans) Read(ctx context.Context, request *nodev1.ReadTableRequest) (*nodev1.ReadTableResponse, error) {
	began, read, response := time.Now(), 0, &nodev1.ReadTableResponse{}
	err := s.within(request.GetSession(), func(one *session) error {
		t, err := s.tablesOf(one, request)
		if err != nil {
			return err
		}
		defer func() { read, t.read = t.read, 0 }()
		if request.GetNumber() == t.made {
			if err := t.advance(); err != nil {
				return err
			}
		}
		response.Table = t.table
		if t.table == nil && !t.marks {
			s.known.Store(t.group, t.found)
		} else if t.table != nil && request.GetContent() {
			response.Content, err = t.content()
		}
		return err
	})
	s.worked(ctx, forBackup, read, time.Since(began))
	return response, err
}

// tablesOf returns the scan that serves the request. The request must be for the table that the current scan produced last, or for the
// next one. A request for table 0 may also start a new scan.
func (s *Scans) tablesOf(one *session, request *nodev1.ReadTableRequest) (*tables, error) {
	t, n := one.reading, request.GetNumber()
	switch tx := one.states[request.GetGroupId()]; {
	case tx == nil:
		return nil, errOver
	case t != nil && t.group == request.GetGroupId() && t.marks == request.GetMarks() && (n == t.made || n+1 == t.made):
		return t, t.err
	case n > 0:
		return nil, fmt.Errorf("%w: table %d of group %d was requested out of order", fault.ErrBadRequest, n, request.GetGroupId())
	default:
		state, err := statemachine.Pin(tx)
		if err != nil {
			return nil, err
		}
		t.close()
		stored, _ := s.known.Load(request.GetGroupId())
		known, _ := stored.(knownTables)
		one.reading = newTables(state, request, known)
		return one.reading, nil
	}
}
