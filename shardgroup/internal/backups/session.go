package backups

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

var errOver = fmt.Errorf("%w: the node does not have the state any more: it was restarted, or not asked for %s", fault.ErrUnwanted, patience)

// session is what one backup has on the node.
type session struct {
	expiry *time.Timer
	// Under the lock of Scans.
	heldUntil time.Time

	mu sync.Mutex
	// Nil once it is over.
	states map[uint64]*kv.Tx
	// One group is read at a time.
	reading *tables
}

// Keep begins a session or keeps it alive, and says whether it wants transfers to wait.
func (s *Scans) Keep(id string, hold bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closed:
		return errClosed
	case s.sessions[id] != nil:
		s.sessions[id].expiry.Reset(patience)
	case len(s.sessions) >= sessionsMax:
		return fmt.Errorf("%w: %d backups read from the node: wait for one to end", fault.ErrUnwanted, sessionsMax)
	default:
		s.sessions[id] = &session{states: map[uint64]*kv.Tx{}, expiry: time.AfterFunc(patience, func() { s.End(id) })}
	}
	if s.sessions[id].heldUntil = (time.Time{}); hold {
		s.sessions[id].heldUntil = time.Now().Add(holdMax)
	}
	return nil
}

// Held tells whether a session wants transfers to wait.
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

// within runs a function that has a session for itself.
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

// End gives up the states of a session, if there is one.
func (s *Scans) End(id string) {
	_ = s.within(id, func(one *session) error {
		one.expiry.Stop()
		one.reading.close()
		for _, tx := range one.states {
			_ = tx.Rollback() // it has only read
		}
		one.states = nil
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.sessions, id)
		return nil
	})
}

// Pin keeps the present state of a group, unless the session has one.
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

// Read answers with a table of a pinned state.
func (s *Scans) Read(ctx context.Context, request *nodev1.ReadTableRequest) (*nodev1.ReadTableResponse, error) {
	began, read, response := time.Now(), 0, &nodev1.ReadTableResponse{}
	err := s.within(request.GetSession(), func(one *session) error {
		t, err := one.tablesOf(request)
		if err != nil {
			return err
		}
		if request.GetNumber() == t.made {
			if err := t.advance(); err != nil {
				return err
			}
			read = len(t.encoded)
		}
		if response.Table = t.table; request.GetContent() {
			response.Content = compressor().EncodeAll(t.encoded, nil)
		}
		return nil
	})
	s.worked(ctx, forBackup, read, time.Since(began))
	return response, err
}

// tablesOf returns the walk that has just made the table, or makes it next.
func (one *session) tablesOf(request *nodev1.ReadTableRequest) (*tables, error) {
	t, n := one.reading, request.GetNumber()
	switch tx := one.states[request.GetGroupId()]; {
	case tx == nil:
		return nil, errOver
	case t != nil && t.group == request.GetGroupId() && t.marks == request.GetMarks() && (n == t.made || n+1 == t.made):
		return t, t.fault
	case n > 0:
		return nil, fmt.Errorf("%w: table %d of group %d is not the next one", fault.ErrBadRequest, n, request.GetGroupId())
	default:
		state, err := statemachine.Pin(tx)
		if err != nil {
			return nil, err
		}
		t.close()
		one.reading = newTables(state, request)
		return one.reading, nil
	}
}
