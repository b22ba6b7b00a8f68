package statemachine

import (
	"encoding/binary"
	"errors"

	"github.com/skerrydb/skerry/statemachine/internal/buckets"
	"github.com/skerrydb/skerry/storage/kv"
)

var headerBucket = []byte("meta")

var (
	clusterKey = []byte("cluster")
	stateKey   = []byte("state")
)

// header holds a group's identity, log position and counters. Each Update writes it once, in the same transaction as its changes.
type header struct {
	// applied is the index of the last applied entry.
	applied uint64
	// logTime is at least the proposer timestamp of every applied entry, in Unix nanoseconds.
	logTime int64
	// leaderEpoch is incremented when a new leader claims the group.
	leaderEpoch uint64
	// leaderTerm is the Raft term of the last leader that claimed the group.
	leaderTerm uint64
	// groupID is 0 until INIT_GROUP or BOOTSTRAP_DIRECTORY sets it.
	groupID uint64
	// The field blocks counts the group's blocks, and objectBytes is the total size of their objects. Blocks whose metadata is stored
	// inside a waiting transfer do not count.
	blocks, objectBytes uint64
	// lastToken is the highest fencing token that was given to a job. It never decreases.
	lastToken uint64
	// jobs is the number of compaction jobs.
	jobs uint64
	// paused is true while no compaction job may be created or assigned.
	paused bool
	// leader is the id of the node that last claimed the group.
	leader string
	// format is the newest data format of any applied command. It is 0 for format 1.
	format uint32
}

// The first byte of a stored header is its encoding version. headerFormatData has 8 more bytes for the data format, and is used
// once the group has applied a command of data format 2 or later.
const (
	headerFormat     = 2
	headerFormatData = 3
	headerFixed      = 1 + 10*8
)

var errHeader = errors.New("statemachine: the header is malformed, or was written by a newer release")

func loadHeader(tx *kv.Tx) (header, error) {
	bucket := tx.Bucket(headerBucket)
	if bucket == nil {
		return header{}, nil
	}
	return decodeHeader(bucket.Get(stateKey))
}

// clusterOf returns the id of the group's cluster, or "" before the group is initialised.
func clusterOf(tx *kv.Tx) string { return string(buckets.Get(tx, headerBucket, clusterKey)) }

func decodeHeader(b []byte) (header, error) {
	if len(b) < headerFixed || b[0] != headerFormat && b[0] != headerFormatData {
		return header{}, errHeader
	}
	word := func(i int) uint64 { return binary.BigEndian.Uint64(b[1+8*i:]) }
	leader, format := b[headerFixed:], uint64(0)
	if b[0] == headerFormatData {
		if len(leader) < 8 {
			return header{}, errHeader
		}
		format, leader = binary.BigEndian.Uint64(leader), leader[8:]
	}
	return header{
		applied: word(0), logTime: int64(word(1)), leaderEpoch: word(2), groupID: word(3),
		blocks: word(4), objectBytes: word(5), leaderTerm: word(6),
		lastToken: word(7), jobs: word(8), paused: word(9) != 0, leader: string(leader), format: uint32(format),
	}, nil
}

func (h *header) store(tx *kv.Tx) error {
	b := append(make([]byte, 0, headerFixed+8+len(h.leader)), headerFormat)
	paused := uint64(0)
	if h.paused {
		paused = 1
	}
	for _, word := range []uint64{
		h.applied, uint64(h.logTime), h.leaderEpoch, h.groupID, h.blocks, h.objectBytes, h.leaderTerm, h.lastToken, h.jobs, paused,
	} {
		b = binary.BigEndian.AppendUint64(b, word)
	}
	if h.format > 0 {
		b[0] = headerFormatData
		b = binary.BigEndian.AppendUint64(b, uint64(h.format))
	}
	return buckets.Put(tx, headerBucket, stateKey, append(b, h.leader...))
}

// identify stores the group's id and its cluster's id. It is called once in a group's life.
func (h *header) identify(tx *kv.Tx, clusterID string, groupID uint64) error {
	h.groupID = groupID
	return buckets.Put(tx, headerBucket, clusterKey, []byte(clusterID))
}
