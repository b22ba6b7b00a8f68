package statemachine

import (
	"bytes"
	"errors"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/moves"
	"github.com/skerrydb/skerry/statemachine/internal/results"
	"github.com/skerrydb/skerry/statemachine/ordered"
	"github.com/skerrydb/skerry/storage/kv"
)

// awaited is a mark that somebody waits for. Other marks cost nothing, so a replay of the log reads no state.
type awaited struct {
	mark    []byte
	reached func(index uint64, state *kv.Tx)
}

// AwaitMark has a function called with the state right after the entry that has a mark, a command with this request
// id. The function must not wait, and owns the transaction. Only the last call counts.
func (m *Machine) AwaitMark(mark []byte, reached func(index uint64, state *kv.Tx)) {
	m.applying.Lock()
	defer m.applying.Unlock()
	m.awaited = awaited{mark, reached}
}

// mark ends the transaction after its entry, if somebody waits for it.
func mark(u *update, command *raftlogv1.Command) (*raftlogv1.Result, error) {
	u.marked = u.marked || u.mark != nil && bytes.Equal(u.mark, command.GetRequestId())
	return results.OK(), nil
}

// DigestTables returns the additive digest of each table that has rows; an empty one if the disk fails to read it.
// It tells the size of each row, and ends with the error that it is answered.
func DigestTables(tx *kv.Tx, read func(bytes int) error) (map[string][]byte, error) {
	return DigestReadable(tx, read, func(error) {})
}

// DigestReadable is DigestTables, and also tells unreadable the error of each read that fails.
func DigestReadable(tx *kv.Tx, read func(bytes int) error, unreadable func(error)) (map[string][]byte, error) {
	digests := map[string][]byte{}
	err := readable(func() error {
		return tx.ForEach(func(name []byte, table *kv.Bucket) error {
			var sum moves.Digest
			switch err := readable(func() error { return digestBucket(&sum, nil, table, read) }); {
			case errors.Is(err, kv.ErrRead):
				digests[string(name)] = []byte{}
				unreadable(err)
			case err != nil:
				return err
			case sum != moves.Digest{}:
				digests[string(name)] = sum.Bytes()
			}
			return nil
		})
	})
	if errors.Is(err, kv.ErrRead) {
		unreadable(err)
		return digests, nil // the tables that follow are missing, which is a difference
	}
	return digests, err
}

func digestBucket(sum *moves.Digest, path []byte, bucket *kv.Bucket, read func(int) error) (err error) {
	cursor := bucket.LendingCursor()
	defer cursor.Release()
	var name []byte
	for k, v := cursor.First(); k != nil && err == nil; k, v = cursor.Next() {
		if name = ordered.Append(append(name[:0], path...), string(k)); v == nil {
			err = digestBucket(sum, name, bucket.Bucket(bytes.Clone(k)), read)
			continue
		}
		sum.Count(name, v)
		err = read(len(k) + len(v))
	}
	return err
}

// readable makes an error of the store's panic over a disk that cannot be read.
func readable(read func() error) (err error) {
	defer kv.Unreadable(&err)
	return read()
}
