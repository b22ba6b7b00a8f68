package statemachine

import (
	"errors"
	"sort"

	sm "github.com/lni/dragonboat/v4/statemachine"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/storage/kv"
)

// Culprit finds out which command makes the next Raft entry fail or panic. It returns the first such command, or nil if no command
// is to blame. It changes nothing.
//
// Tables write some rows only at the end of a transaction, so the command that was running when an error occurred may not be the
// cause. Culprit therefore uses trial runs to find the shortest prefix of the entry's commands that fails.
func (m *Machine) Culprit(next sm.Entry) *raftlogv1.Command {
	m.applying.Lock()
	defer m.applying.Unlock()
	entry, err := raftlogv1.DecodeEntry(next.Cmd)
	if err != nil {
		return nil
	}
	commands := entry.GetCommands()
	length := sort.Search(len(commands)+1, func(length int) bool {
		entry.Commands = commands[:length]
		return !m.wouldApply(next.Index, entry)
	})
	if length == 0 || length > len(commands) {
		return nil
	}
	return commands[length-1]
}

var errRollBack = errors.New("trial transaction rolled back")

// wouldApply reports whether an entry applies without an error. It rolls the transaction back.
func (m *Machine) wouldApply(index uint64, entry *raftlogv1.Entry) (applies bool) {
	encoded, err := entry.MarshalVT()
	if err != nil {
		return false
	}
	defer func() { _ = recover() }() // a panic counts as a failure
	err = m.memory.update(func(tx *kv.Tx, known *groupState) error {
		u := m.newUpdate(tx, known)
		if _, err := u.entry(sm.Entry{Index: index, Cmd: encoded}); err != nil {
			return err
		}
		if err := u.finish(); err != nil {
			return err
		}
		return errRollBack
	})
	return errors.Is(err, errRollBack)
}
