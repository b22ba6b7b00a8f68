package replicadata

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/oklog/ulid/v2"
	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

// tableBytes is the size at which a table is closed. A table is also closed at the end of a partition, so that an unchanged partition
// produces the same tables in every backup.
const tableBytes = 1 << 20

var compressors = sync.Pool{New: func() any {
	encoder, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1)) // the options are valid
	return encoder
}}

func compress(table []byte) []byte {
	encoder := compressors.Get().(*zstd.Encoder)
	defer compressors.Put(encoder)
	return encoder.EncodeAll(table, nil)
}

// knownTables describes the tables that the last complete scan of a group has made of its partitions. It takes about 200 bytes for
// each table.
type knownTables struct {
	spans []*clusterv1.RangeRef
	// of has the tables of each version of a partition, followed by nil.
	of map[version][]*nodev1.Table
}

type version struct {
	partition uint64
	stamp     kv.Stamp
}

// tables splits the items of a group's snapshot into tables, which are the files of a backup. It reads a partition only if that
// has changed since the last scan, or if the caller wants the content of its tables.
type tables struct {
	group uint64
	marks bool
	// sections starts with the current section. at is the position of the latest table in that section.
	sections []statemachine.Section
	at       int
	// known is the result of the last scan, and found that of this one.
	known, found knownTables
	// err is the error that ended the scan. It is kept so that a failed scan does not look complete.
	err error

	// cutter is nil while the current section has not been read.
	cutter *cutter
	// read counts the bytes of the tables that were made from rows.
	read int

	// made counts the tables produced so far. table is the latest one, or nil after the end of the scan.
	made  uint64
	table *nodev1.Table
}

func newTables(state statemachine.Pinned, request *nodev1.ReadTableRequest, known knownTables) *tables {
	spans, sections := request.GetSpans(), state.Data
	t := &tables{group: request.GetGroupId(), marks: request.GetMarks(), at: -1, found: knownTables{spans, map[version][]*nodev1.Table{}}}
	if t.marks {
		sections = state.Marks
	}
	if slices.EqualFunc(spans, known.spans, func(a, b *clusterv1.RangeRef) bool { return proto.Equal(a, b) }) {
		t.known = known
	}
	t.sections = sections(spans)
	return t
}

func (t *tables) close() {
	if t != nil && t.cutter != nil {
		t.cutter.stop()
		t.cutter = nil
	}
}

// advance moves to the next table.
func (t *tables) advance() error {
	t.made++
	for t.at++; len(t.sections) > 0; t.sections, t.at = t.sections[1:], 0 {
		current := version{t.sections[0].Partition, t.sections[0].Stamp}
		all := t.known.of[current]
		if all == nil {
			if err := t.cut(); err != nil {
				return err
			}
			all = t.cutter.tables
		}
		if t.table = all[t.at]; t.table != nil {
			return nil
		}
		if current.stamp != (kv.Stamp{}) {
			t.found.of[current] = all
		}
		t.close()
	}
	return nil
}

// content returns the latest table, compressed.
func (t *tables) content() ([]byte, error) {
	if err := t.cut(); err != nil {
		return nil, err
	}
	if t.cutter.tables[len(t.cutter.tables)-1].GetName() != t.table.GetName() {
		t.err = fmt.Errorf("partition %d of group %d has changed unnoticed: restart the node, and report this as a bug",
			t.sections[0].Partition, t.group)
	}
	return compress(t.cutter.encoded), t.err
}

// cut reads the current section up to the end of the latest table.
func (t *tables) cut() (err error) {
	defer func() { t.err = err }()
	defer kv.Unreadable(&err)
	if t.cutter == nil {
		t.cutter = &cutter{}
		t.cutter.next, t.cutter.stop = iter.Pull2(t.sections[0].Items)
	}
	for err == nil && len(t.cutter.tables) <= t.at {
		err = t.cutter.advance()
		t.read += len(t.cutter.encoded)
	}
	return err
}

// cutter makes the tables of one section.
type cutter struct {
	next func() (*raftlogv1.Saved, error, bool)
	stop func()
	// ahead is an item that has already been read, and will be the first item of the next table.
	ahead *raftlogv1.Saved
	// tables has the tables so far, and nil for the end. encoded is the content of the last one.
	tables  []*nodev1.Table
	encoded []byte
}

func (c *cutter) advance() (err error) {
	content, table := &raftlogv1.SavedTable{}, &nodev1.Table{}
	for size := 0; size < tableBytes; c.ahead = nil {
		if c.ahead == nil {
			c.ahead, err, _ = c.next()
			if err != nil {
				return err
			}
		}
		if c.ahead == nil || size > 0 && period(c.ahead) != period(content.Items[0]) {
			break
		}
		content.Items, size = append(content.Items, c.ahead), size+c.ahead.SizeVT()
		count(table, c.ahead)
	}
	if c.encoded, err = content.MarshalVT(); err != nil {
		return err
	}
	sum := sha256.Sum256(c.encoded)
	table.Name, table.Bytes = hex.EncodeToString(sum[:]), uint64(len(c.encoded))
	if len(content.Items) == 0 {
		table = nil
	}
	c.tables = append(c.tables, table)
	return nil
}

// period returns the hour in which the record of a replaced block last changed, and 0 for other items. All items of a table have
// the same period. Tables of past periods do not change, so backups share them.
func period(item *raftlogv1.Saved) int64 { return item.GetReplaced().GetChangedAt() / int64(time.Hour) }

func count(table *nodev1.Table, item *raftlogv1.Saved) {
	table.Blocks += item.Blocks()
	waiting := item.GetQueue().GetBlocks()
	for _, block := range item.GetTransfer().GetBlocks() {
		waiting = append(waiting, block.GetId())
	}
	for _, text := range waiting {
		if id, err := ulid.Parse(text); err == nil {
			made := max(id.Time(), 1)
			table.OldestWaiting = min(cmp.Or(table.OldestWaiting, made), made)
		}
	}
}
