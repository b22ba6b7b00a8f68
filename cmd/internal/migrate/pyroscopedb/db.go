package pyroscopedb

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"iter"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"
)

var (
	partitionName  = []byte("partition")
	queueName      = []byte("compaction_block_queue")
	plansName      = []byte("compaction_job_plan")
	tombstonesName = []byte("tombstones")
	raftName       = []byte("raft")
	appliedKey     = []byte("term.applied_index")
)

var (
	// ErrInUse means that a process has the database open for writing.
	ErrInUse = errors.New("another process has the database open: stop Pyroscope's metastore, or import one of its snapshots")
	// ErrNotPyroscope means that the file is not a metastore database.
	ErrNotPyroscope = errors.New("not a database of a Pyroscope v2 metastore")
	// ErrCorrupt means that the file's structure is damaged, and not just one row. None of its content can be trusted.
	ErrCorrupt = errors.New("the database file is corrupt: use a newer copy, or a copy from another replica")
)

// DamageError reports an unusable row. The other rows can still be read.
type DamageError struct {
	// Path holds the readable names of the row's BoltDB buckets and key, separated by slashes.
	Path string
	Err  error
}

func (e *DamageError) Error() string { return e.Path + ": " + e.Err.Error() }

// Unwrap returns what is wrong with the row.
func (e *DamageError) Unwrap() error { return e.Err }

// DB is an open database. It is safe for concurrent use.
type DB struct {
	bolt *bbolt.DB
	// source describes the database's origin, for messages.
	source string
}

// lockTimeout is how long Open waits for another process to release the file lock.
const lockTimeout = time.Second

// Open opens a BoltDB file for reading.
func Open(path string) (*DB, error) { return openAs(path, path) }

func openAs(path, source string) (_ *DB, err error) {
	if info, err := os.Stat(path); err != nil {
		return nil, err
	} else if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a file: want a BoltDB file; to read a snapshot directory, use -snapshot", path)
	}
	d := &DB{source: source}
	err = guarded(func() error {
		d.bolt, err = bbolt.Open(path, 0o400, &bbolt.Options{ReadOnly: true, Timeout: lockTimeout})
		return err
	})
	switch {
	case errors.Is(err, bbolterrors.ErrTimeout):
		return nil, fmt.Errorf("%s: %w", source, ErrInUse)
	case err != nil:
		return nil, fmt.Errorf("%s is not a BoltDB file, or corrupt: %w", source, err)
	}
	if err := d.view(checkKind); err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", source, err), d.Close())
	}
	return d, nil
}

// fsmVersionMax is the last version of Pyroscope's state machine whose rows are known. Version 2 only adds levels.
const fsmVersionMax = 2

func checkKind(tx *bbolt.Tx) error {
	if bucket := tx.Bucket([]byte("fsm_version")); bucket != nil {
		if version := bucket.Get([]byte("version")); len(version) == 4 && binary.BigEndian.Uint32(version) > fsmVersionMax {
			return fmt.Errorf("the metastore has an FSM version above %d, whose rows may differ: "+
				"use skerry mirror, which reads through the API", fsmVersionMax)
		}
	}
	if tx.Bucket(partitionName) != nil {
		return nil
	}
	var names []string
	err := tx.ForEach(func(name []byte, _ *bbolt.Bucket) error {
		if len(names) < 10 {
			names = append(names, readable(name))
		}
		return nil
	})
	return errors.Join(fmt.Errorf("%w: the file has no BoltDB bucket %q; its buckets are %q", ErrNotPyroscope, partitionName, names), err)
}

// Close closes the database.
func (d *DB) Close() error { return d.bolt.Close() }

// String describes where the database came from.
func (d *DB) String() string { return d.source }

// Applied returns the term and index of the last Raft entry applied to the database, or zeros if they are not recorded.
func (d *DB) Applied() (term, index uint64, err error) {
	err = d.view(func(tx *bbolt.Tx) error {
		bucket := tx.Bucket(raftName)
		if bucket == nil {
			return nil
		}
		stored := bucket.Get(appliedKey)
		if stored == nil {
			return nil
		}
		if len(stored) != 16 {
			return &DamageError{path(raftName, appliedKey), fmt.Errorf("%d bytes, want 16", len(stored))}
		}
		term, index = binary.BigEndian.Uint64(stored), binary.BigEndian.Uint64(stored[8:])
		return nil
	})
	return term, index, err
}

// view runs fn in a read transaction.
func (d *DB) view(fn func(*bbolt.Tx) error) error {
	return guarded(func() error { return d.bolt.View(fn) })
}

// viewed returns an iterator that runs read in a read transaction. If the file is corrupt, it yields that error last.
func viewed[T any](d *DB, read func(*bbolt.Tx, func(T, error) bool)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		yield = shielded(yield)
		err := d.view(func(tx *bbolt.Tx) error {
			read(tx, yield)
			return nil
		})
		if err != nil {
			var none T
			yield(none, err)
		}
	}
}

// callerPanic wraps a panic in the caller's callback, so that guarded(), which recovers panics, does not mistake it for file
// corruption.
type callerPanic struct{ value any }

// shielded wraps a callback, so that its panics propagate instead of being reported as file corruption.
func shielded[T any](yield func(T, error) bool) func(T, error) bool {
	return func(value T, err error) bool {
		defer func() {
			if r := recover(); r != nil {
				panic(callerPanic{r})
			}
		}()
		return yield(value, err)
	}
}

// guarded runs fn, and turns panics and memory faults into ErrCorrupt. bbolt causes both when it reads a damaged file.
func guarded(fn func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		switch r := recover().(type) {
		case nil:
		case callerPanic:
			panic(r.value)
		default:
			err = fmt.Errorf("%w: %v", ErrCorrupt, r)
		}
	}()
	return fn()
}

// path formats bucket names and keys as a readable path.
func path(names ...[]byte) string {
	words := make([]string, len(names))
	for i, name := range names {
		words[i] = readable(name)
	}
	return strings.Join(words, "/")
}

// readable returns a name unchanged if it is printable ASCII, and in hexadecimal otherwise. It truncates long names.
func readable(name []byte) string {
	const most = 200
	shown := name[:min(len(name), most)]
	text := string(shown)
	if slices.ContainsFunc(name, func(b byte) bool { return b < ' ' || b >= 0x7f }) {
		text = hex.EncodeToString(shown)
	}
	if len(name) > most {
		text += "…"
	}
	return text
}
