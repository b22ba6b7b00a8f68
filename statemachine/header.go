package statemachine

import (
	"encoding/binary"
	"errors"

	"github.com/skerrydb/skerry/storage/kv"
)

var headerBucket = []byte("meta")

var (
	clusterKey = []byte("cluster")
	stateKey   = []byte("state")
)

// header is what a group knows of itself. It is written once in each Update,
// in the transaction of the changes.
type header struct {
	// Index of the last entry applied.
	applied uint64
	// Maximum of the proposers' clocks seen, Unix nanoseconds.
	logTime int64
	// Bumped by each new leader's claim.
	leaderEpoch uint64
	// Raft term of that claim.
	leaderTerm uint64
	// Set by InitGroup (or, in the directory, Bootstrap); 0 before.
	groupID uint64
	// Blocks indexed, and bytes of their objects.
	blocks, objectBytes uint64
	// The highest fencing token handed out. It never goes back.
	lastToken uint64
	// Compaction jobs that exist.
	jobs uint64
	// No compaction job is created or assigned.
	paused bool
	// Node whose claim made leaderEpoch.
	leader string
	// The newest data format of which a command was applied; 0 for the first.
	format uint32
}

// A header names its own format first. The newer one, which has a word more, is written
// once a command of a later data format than the first was applied.
const (
	headerFormat     = 2
	headerFormatData = 3
	headerFixed      = 1 + 10*8
)

var errHeader = errors.New("statemachine: malformed header, or one of a newer release")

func loadHeader(tx *kv.Tx) (header, error) {
	bucket := tx.Bucket(headerBucket)
	if bucket == nil {
		return header{}, nil
	}
	return decodeHeader(bucket.Get(stateKey))
}

// clusterOf returns the id of the cluster that the group is of, "" before it was told.
func clusterOf(tx *kv.Tx) string {
	if bucket := tx.Bucket(headerBucket); bucket != nil {
		return string(bucket.Get(clusterKey))
	}
	return ""
}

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
	bucket, err := tx.CreateBucketIfNotExists(headerBucket)
	if err != nil {
		return err
	}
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
	return bucket.Put(stateKey, append(b, h.leader...))
}

// identify makes the group a member of a cluster, once.
func (h *header) identify(tx *kv.Tx, clusterID string, groupID uint64) error {
	h.groupID = groupID
	bucket, err := tx.CreateBucketIfNotExists(headerBucket)
	if err != nil {
		return err
	}
	return bucket.Put(clusterKey, []byte(clusterID))
}
