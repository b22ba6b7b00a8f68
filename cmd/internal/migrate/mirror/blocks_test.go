package mirror

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/profileids"
	"github.com/skerrydb/skerry/internal/profileids/profileidstest"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// sample describes a block of shard 1. Its data is from 100 to 200 ms, unless from or to is set.
type sample struct {
	level    uint32
	made     uint64 // the time in the id, in Unix milliseconds
	from, to int64
	profiles profiles
	// unreadable gives the object an unknown format, and gone leaves the object out.
	unreadable, gone bool
	// newIDs gives the profiles other ids, as a client's retry does.
	newIDs bool
	// content tells apart profiles that have equal totals, and spoiled makes it unreadable.
	content uint64
	spoiled bool
}

// profiles holds the numbers of a block's profiles by "tenant/service".
type profiles map[string][]uint64

// memoryBucket serves the reads that the search for evidence makes.
type memoryBucket struct {
	objects.Bucket
	contents map[string][]byte
}

func (b memoryBucket) GetRange(_ context.Context, name string, offset, length int64) ([]byte, int64, error) {
	content, found := b.contents[name]
	if !found {
		return nil, 0, objects.ErrNotFound
	}
	return content[offset:][:length], int64(len(content)), nil
}

func (b memoryBucket) Attributes(ctx context.Context, name string) (objects.Attributes, error) {
	_, size, err := b.GetRange(ctx, name, 0, 0)
	return objects.Attributes{Size: size}, err
}

// newTestMirror returns a mirror to Skerry with an empty bucket. Its source lists nothing.
func newTestMirror(t *testing.T) *Mirror {
	bucket := memoryBucket{contents: map[string][]byte{}}
	m := New(&Side{queries: &listing{}}, &Side{}, Options{Bucket: bucket, Note: func(line string) { t.Log(line) }})
	m.stock = m.source
	m.skerry = m.target
	m.state = m.newState(stateRecord{}, ownerRecord{}, false)
	return m
}

// store writes the block's object, and returns its metadata. Each call gives a new id.
func (s sample) store(m *Mirror) *metastorev1.BlockMeta {
	block := &metastorev1.BlockMeta{
		Id: ulid.MustNew(s.made, ulid.DefaultEntropy()).String(), Shard: 1, CompactionLevel: s.level,
		MinTime: cmp.Or(s.from, 100), MaxTime: cmp.Or(s.to, 200), StringTable: []string{""},
	}
	var content []byte
	for _, name := range slices.Sorted(maps.Keys(s.profiles)) {
		tenant, service, _ := strings.Cut(name, "/")
		at := int32(len(block.StringTable))
		block.StringTable = append(block.StringTable, tenant, service)
		dataset := &metastorev1.Dataset{Tenant: at, Name: at + 1, MinTime: block.MinTime, MaxTime: block.MaxTime}
		block.Datasets = append(block.Datasets, dataset)
		if s.level > 0 {
			block.Tenant = at
		}
		var rows []profileids.Row
		for _, n := range s.profiles[name] {
			row := profileids.Row{ID: profileidstest.DerivedID(0), Series: n, Total: 1, Content: s.content}
			if s.newIDs {
				row.ID[0] = 1
			}
			rows = append(rows, row)
		}
		content = profileidstest.Append(content, dataset, rows...)
		if s.spoiled {
			profileidstest.Spoil(content, dataset)
		}
	}
	if s.unreadable {
		clear(content)
	}
	if !s.gone {
		m.options.Bucket.(memoryBucket).contents[objectName(placeOf(block), block.Id)] = content
	}
	return block
}
