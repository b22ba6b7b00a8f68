package outbox

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/storage/kv"
)

// From data format 9 on, a stream stores the transfers of a job in at most 16 rows, called bundles. Each bundle covers a sixteenth
// of the tenant keyspace. The stream's job list names the bundles that exist, so readers never have to skip deleted rows. For each
// tenant the stream stores only the number of the last issued transfer. The number of the last finished transfer is derived from
// the bundles.
//
//	'b' point (8) shard (4) x (8) sixteenth (1)      a bundle: transfers of one job
//	'd' point (8) shard (4)                          the job list: the bundles that exist

// With bundles, each transfer changes only one row of its own: the row with the last issued number. In the older layout a transfer
// changes eight rows. Dropping that one row too would save about 5 % of the CPU time per segment with 2,000 tenants, but has two
// drawbacks. Queries would have to read the streams before the tenants, which made small queries on three nodes 30 % slower at the
// median in a prototype. And a tenant's group could not detect a missing transfer.
const (
	tagBundle = 'b'
	tagJobs   = 'd'

	parts = 16
	// bundledPairBytes is the size of a stream-tenant pair's row in data format 9. In that format the row holds only the number of
	// the last issued transfer.
	bundledPairBytes = 8
)

// partOf returns the sixteenth of the keyspace that a tenant is in, which selects the bundle for its transfers.
func partOf(tenant string) uint8 {
	lo, _ := clusterv1.TenantSpan(tenant)
	return uint8(lo >> 60)
}

// jobList lists the jobs of a stream that have waiting transfers. It implements the interface layout for a stream that uses bundles.
type jobList struct {
	packedBlocks
	cache *bundles
	// settled is a transfer number up to which all transfers of the stream are finished.
	settled uint64
	jobs    []listedJob
	changed bool
	// The field undecoded is true while a reader has not filled jobs, because the list is long. See decode.
	undecoded bool
}

// longListBytes is the size from which readers decode a job list only on demand. A list grows for as long as one tenant's group is
// lost, and the queries of other tenants must not pay for that.
const longListBytes = 256

// listedJob is a job in a job list. Its field parts is a bit mask, with a 1 for each of the job's 16 bundles that exists.
type listedJob struct {
	number uint64
	parts  uint16
}

// listedJobBytes is the typical size of an encoded listedJob, and also the smallest.
const listedJobBytes = 3

func (l *jobList) search(number uint64) (int, bool) {
	return slices.BinarySearchFunc(l.jobs, number, func(job listedJob, number uint64) int { return cmp.Compare(job.number, number) })
}

func (l *jobList) has(number uint64, part uint8) bool {
	at, found := l.search(number)
	return found && l.jobs[at].parts&(1<<part) != 0
}

// exists reports whether a bundle exists, without decoding a long list.
func (l *jobList) exists(id bundleID) bool {
	if l.undecoded {
		return l.cache.loaded[id] != nil || l.cache.rows.Peek(id.key(), func([]byte) {})
	}
	return l.has(id.number, id.part)
}

// decode returns the listed jobs.
func (l *jobList) decode(shard uint32) (_ []listedJob, err error) {
	if l.undecoded {
		l.cache.rows.Peek(streamKey(tagJobs, shard), func(row []byte) {
			var whole *jobList
			whole, err = decodeJobList(l.cache, row)
			if err == nil {
				*l = *whole
			}
		})
	}
	return l.jobs, err
}

// set records whether a bundle exists.
func (l *jobList) set(number uint64, part uint8, exists bool) {
	at, found := l.search(number)
	if !found {
		l.jobs = slices.Insert(l.jobs, at, listedJob{number: number})
	}
	l.jobs[at].parts &^= 1 << part
	if exists {
		l.jobs[at].parts |= 1 << part
	}
	if l.jobs[at].parts == 0 {
		l.jobs = slices.Delete(l.jobs, at, at+1)
	}
	l.changed = true
}

func (l *jobList) encode() []byte {
	row, previous := binary.AppendUvarint(nil, l.settled), l.settled
	for _, job := range l.jobs {
		row = binary.BigEndian.AppendUint16(binary.AppendUvarint(row, job.number-previous), job.parts)
		previous = job.number
	}
	return row
}

func decodeJobList(cache *bundles, row []byte) (*jobList, error) {
	settled, size := binary.Uvarint(row)
	if size <= 0 {
		return nil, fmt.Errorf("%w: job list", errRow)
	}
	l, number := &jobList{cache: cache, settled: settled, jobs: make([]listedJob, 0, len(row)/listedJobBytes)}, settled
	for row = row[size:]; len(row) > 0; row = row[size+2:] {
		var step uint64
		step, size = binary.Uvarint(row)
		if size <= 0 || len(row) < size+2 || step == 0 {
			return nil, fmt.Errorf("%w: job list", errRow)
		}
		number += step
		l.jobs = append(l.jobs, listedJob{number, binary.BigEndian.Uint16(row[size:])})
	}
	return l, nil
}

// bundleID identifies a bundle by its stream, its job's transfer number, and the sixteenth of the tenant keyspace that it covers.
type bundleID struct {
	number uint64
	shard  uint32
	part   uint8
}

func (id bundleID) key() []byte {
	return append(binary.BigEndian.AppendUint64(streamKey(tagBundle, id.shard), id.number), id.part)
}

func decodeBundleID(key []byte) (bundleID, error) {
	shard, rest, err := shardOf(key)
	if err != nil || len(rest) != 8+1 || rest[8] >= parts {
		return bundleID{}, fmt.Errorf("%w: bundle %x", errRow, key)
	}
	return bundleID{binary.BigEndian.Uint64(rest), shard, rest[8]}, nil
}

// bundle holds transfers of one job, sorted by tenant. Each is stored as the tenant and a raftlog.v1.Transfer, both
// length-prefixed.
type bundle struct {
	id        bundleID
	transfers []bundled
	changed   bool
}

type bundled struct {
	tenant  string
	encoded []byte
}

func (b *bundle) search(tenant string) (int, bool) {
	return slices.BinarySearchFunc(b.transfers, tenant, func(t bundled, tenant string) int { return strings.Compare(t.tenant, tenant) })
}

func (b *bundle) append(row []byte) []byte {
	for _, t := range b.transfers {
		row = append(binary.AppendUvarint(row, uint64(len(t.tenant))), t.tenant...)
		row = append(binary.AppendUvarint(row, uint64(len(t.encoded))), t.encoded...)
	}
	return row
}

// eachBundled calls fn with the transfers in a bundle's row.
func eachBundled(id bundleID, row []byte, fn func(tenant, encoded []byte)) error {
	if len(row) == 0 {
		return fmt.Errorf("%w: bundle %d of job %d of stream %d is missing", errRow, id.part, id.number, id.shard)
	}
	for len(row) > 0 {
		var fields [2][]byte
		for i := range fields {
			length, size := binary.Uvarint(row)
			if size <= 0 || length > uint64(len(row)-size) {
				return fmt.Errorf("%w: bundle %d of job %d of stream %d", errRow, id.part, id.number, id.shard)
			}
			fields[i], row = row[size:size+int(length)], row[size+int(length):]
		}
		fn(fields[0], fields[1])
	}
	return nil
}

// decodeBundle decodes a bundle. The result shares memory with the row.
func decodeBundle(id bundleID, row []byte) (*bundle, error) {
	b := &bundle{id: id, transfers: make([]bundled, 0, 8)}
	err := eachBundled(id, row, func(tenant, encoded []byte) { b.transfers = append(b.transfers, bundled{string(tenant), encoded}) })
	return b, err
}

// bundles caches the job lists and bundles that one transaction has read.
type bundles struct {
	rows *kv.Bucket
	// lists has a nil entry for a stream that does not use bundles.
	lists  map[uint32]*jobList
	loaded map[bundleID]*bundle
	// The field writes is true for a writer, which must keep all loaded bundles because they hold its changes. A reader drops its
	// loaded bundles when their total size exceeds viewBytes.
	writes bool
	bytes  int
}

const viewBytes = 32 << 20

// list returns the job list of a stream, or nil if the stream does not bundle its transfers.
func (s *bundles) list(shard uint32) (list *jobList, err error) {
	if s.rows == nil {
		return nil, nil
	}
	list, known := s.lists[shard]
	if known {
		return list, nil
	}
	s.rows.Peek(streamKey(tagJobs, shard), func(row []byte) {
		settled, size := binary.Uvarint(row)
		if !s.writes && len(row) >= longListBytes && size > 0 {
			list = &jobList{cache: s, settled: settled, undecoded: true}
			return
		}
		list, err = decodeJobList(s, row)
	})
	if err != nil {
		return nil, fmt.Errorf("stream %d: %w", shard, err)
	}
	if s.lists == nil {
		s.lists = map[uint32]*jobList{}
	}
	s.lists[shard] = list
	return list, nil
}

// load returns a bundle, which must be in its stream's job list.
func (s *bundles) load(id bundleID) (*bundle, error) {
	b := s.loaded[id]
	if b != nil {
		return b, nil
	}
	var row []byte
	if s.writes {
		row = s.rows.Get(id.key())
	} else {
		s.rows.Peek(id.key(), func(stored []byte) { row = bytes.Clone(stored) }) // copy, because the sender of the transfers keeps using the blocks
	}
	b, err := decodeBundle(id, row)
	if err != nil {
		return nil, err
	}
	s.bytes += len(row)
	if s.bytes > viewBytes && !s.writes {
		s.loaded, s.bytes = nil, len(row)
	}
	s.keep(b)
	return b, nil
}

func (s *bundles) keep(b *bundle) {
	if s.loaded == nil {
		s.loaded = map[bundleID]*bundle{}
	}
	s.loaded[b.id] = b
}

// locate returns the bundle that holds a transfer, and the transfer's index in it. The bundle is nil if the transfer is not
// waiting.
func (l *jobList) locate(at Position) (*bundle, int, error) {
	if at.Number <= l.settled {
		return nil, 0, nil
	}
	id := bundleID{at.Number, at.Stream, partOf(at.Tenant)}
	if !l.exists(id) {
		return nil, 0, nil
	}
	b, err := l.cache.load(id)
	if err != nil {
		return nil, 0, err
	}
	place, found := b.search(at.Tenant)
	if !found {
		return nil, 0, nil
	}
	return b, place, nil
}

func (l *jobList) find(at Position) (*raftlogv1.Transfer, error) {
	b, place, err := l.locate(at)
	if b == nil {
		return nil, err
	}
	return shareTransfer(b.transfers[place].encoded)
}

// positions yields the positions of a stream's transfers, starting after the given position.
func (l *jobList) positions(after Position, yield func(Position, error) bool) {
	jobs, err := l.decode(after.Stream)
	if err != nil {
		yield(Position{}, err)
		return
	}
	first, _ := l.search(after.Number)
	var tenants []string
	for _, job := range jobs[first:] {
		tenants = tenants[:0]
		for part := range uint8(parts) {
			if job.parts&(1<<part) == 0 {
				continue
			}
			id := bundleID{job.number, after.Stream, part}
			var err error
			add := func(row []byte) {
				err = eachBundled(id, row, func(tenant, _ []byte) {
					if job.number > after.Number || string(tenant) > after.Tenant {
						tenants = append(tenants, string(tenant))
					}
				})
			}
			if !l.cache.rows.Peek(id.key(), add) {
				add(nil)
			}
			if err != nil {
				yield(Position{}, err)
				return
			}
		}
		slices.Sort(tenants)
		for _, tenant := range tenants {
			if !yield(Position{after.Stream, job.number, tenant}, nil) {
				return
			}
		}
	}
}

// shareTransfer is like decodeTransfer, but the packed blocks share memory with encoded, which must stay valid.
func shareTransfer(encoded []byte) (*raftlogv1.Transfer, error) {
	transfer, err := raftlogv1.DecodeSharing(encoded)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errRow, err)
	}
	return transfer, checkPacked(transfer)
}

// BundledPair reports whether the row of a stream and tenant (its key starts with PairTag) has the layout of data format 9, and
// returns the stream's position in the hash space. Such a row cannot be derived from other rows, so a move must copy it.
func BundledPair(key, value []byte) (point uint64, bundled bool) {
	if len(value) != bundledPairBytes || len(key) < streamSize {
		return 0, false
	}
	return binary.BigEndian.Uint64(key[len(key)-8-4:]), true
}

// Bundled reports whether a row needs data format 9. The row's key must start with one of the PointTags.
func Bundled(key []byte) bool { return len(key) > 0 && (key[0] == tagBundle || key[0] == tagJobs) }

func errNoJobList(shard uint32) error {
	return fmt.Errorf("%w: stream %d has bundled transfers, but no job list", errRow, shard)
}
