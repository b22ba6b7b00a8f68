package simcluster

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/profileids"
	"github.com/skerrydb/skerry/internal/profileids/profileidstest"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

const (
	// profileLength is the time that a profile covers. It is longer than a segment, so neighbouring blocks overlap in time.
	profileLength = 10 * time.Second
	// The value of batchLabel changes after every batchSize profiles of a tenant, so that a label query shows which profiles it has seen.
	batchLabel, batchSize = "batch", 32
	// This label marks the tenant-wide index of a block, which is a dataset without a name.
	indexLabel, indexValue = "__tenant_dataset__", "dataset_tsdb_index"
)

// content holds the profiles of a block, keyed by TENANT/SERVICE.
type content map[string][]*datum

func (c content) add(d *datum) {
	name := d.tenant.name + "/" + d.service
	c[name] = append(c[name], d)
}

func contentOf(data []*datum) content {
	c := content{}
	for _, d := range data {
		c.add(d)
	}
	return c
}

func (c content) all() []*datum { return slices.Concat(slices.Collect(maps.Values(c))...) }

// read returns the profiles that Pyroscope reads for a block of a query's response. If it gets only a tenant-wide index,
// it takes the tenant's datasets from the object's footer, including those that the metastore hides.
func (c content) read(block *metastorev1.BlockMeta) (data []*datum) {
	if len(block.Datasets) == 1 && block.StringAt(block.Datasets[0].Name) == "" {
		tenant := block.StringAt(block.Datasets[0].Tenant)
		return slices.DeleteFunc(c.all(), func(d *datum) bool { return d.tenant.name != tenant })
	}
	for _, dataset := range block.Datasets {
		data = append(data, c.of(block, dataset)...)
	}
	return data
}

// of returns the profiles of one of a block's datasets.
func (c content) of(block *metastorev1.BlockMeta, dataset *metastorev1.Dataset) []*datum {
	return c[block.StringTable[dataset.Tenant]+"/"+block.StringTable[dataset.Name]]
}

func (d *datum) batch() string { return strconv.Itoa(int(d.push().Serial) / batchSize) }

// row returns a profile as it is stored in an object. Every second tenant always sends the same id and rounded timestamps, so that
// only the series tells its profiles apart.
func (d *datum) row() profileids.Row {
	if d.original != nil {
		row := d.original.row()
		if d.newID {
			row.ID[len(row.ID)-1] = 1
		}
		return row
	}
	rounded := d.made.Truncate(profileLength)
	row := profileids.Row{Series: uint64(d.Serial), TimeNanos: uint64(rounded.UnixNano()), Total: 1}
	if d.Lane%2 != 0 {
		row.ID, row.TimeNanos = profileidstest.RandomID(d.Serial), uint64(d.made.UnixNano())
	}
	return row
}

// encodeBlock returns a block's metadata and its object, which has the profiles of each dataset, and a footer.
func encodeBlock(id ulid.ULID, tenant string, shard, level uint32, data content) (*metastorev1.BlockMeta, []byte, error) {
	block := &metastorev1.BlockMeta{FormatVersion: 1, Id: id.String(), Shard: shard, CompactionLevel: level, MinTime: math.MaxInt64, StringTable: []string{""}}
	intern := func(text string) int32 {
		if !slices.Contains(block.StringTable, text) {
			block.StringTable = append(block.StringTable, text)
		}
		return int32(slices.Index(block.StringTable, text))
	}
	block.Tenant = intern(tenant)
	var object []byte
	for _, name := range slices.Sorted(maps.Keys(data)) {
		owner, service, _ := strings.Cut(name, "/")
		dataset := &metastorev1.Dataset{Tenant: intern(owner), Name: intern(service), MinTime: math.MaxInt64}
		var rows []profileids.Row
		batches := map[string]bool{}
		for _, d := range data[name] {
			rows = append(rows, d.row())
			dataset.MinTime = min(dataset.MinTime, d.push().made.Add(-profileLength).UnixMilli())
			dataset.MaxTime = max(dataset.MaxTime, d.push().made.UnixMilli())
			if !batches[d.batch()] {
				batches[d.batch()] = true
				dataset.Labels = append(dataset.Labels, 2, intern("service_name"), dataset.Name, intern(batchLabel), intern(d.batch()))
			}
		}
		object = profileidstest.Append(object, dataset, rows...)
		block.MinTime, block.MaxTime = min(block.MinTime, dataset.MinTime), max(block.MaxTime, dataset.MaxTime)
		block.Datasets = append(block.Datasets, dataset)
	}
	object = append(object, make([]byte, bloat(level)*(data.padding()+smallProfile*uint64(len(data.all()))))...)
	for _, owner := range tenantsOf(block) {
		index := &metastorev1.Dataset{
			Format: 1, Tenant: owner, MinTime: block.MinTime, MaxTime: block.MaxTime,
			TableOfContents: []uint64{uint64(len(object))}, Labels: []int32{1, intern(indexLabel), intern(indexValue)},
		}
		block.Datasets = append(block.Datasets, index)
	}
	block.MetadataOffset = uint64(len(object))
	footer, err := blockobject.Encode(block)
	object = append(object, footer...)
	block.Size = uint64(len(object))
	return block, object, err
}

// tenantsOf returns the tenants of a block whose datasets are sorted.
func tenantsOf(block *metastorev1.BlockMeta) (tenants []int32) {
	for _, dataset := range block.Datasets {
		tenants = append(tenants, dataset.Tenant)
	}
	return slices.Compact(tenants)
}

// resultID derives the id of a job's nth result from the sources alone, as Pyroscope does. So a repeated job writes the same objects.
func resultID(sources []string, nth int) ulid.ULID {
	id, sum := ulid.MustParse(sources[0]), sha256.Sum256(fmt.Append(nil, sources, nth))
	copy(id[6:], sum[:])
	return id
}

func objectName(tenant string, shard, level uint32, id string) string {
	return blockobject.Of(tenant, shard, level, ulid.MustParse(id)).Name()
}

func objectOf(block *metastorev1.BlockMeta) string {
	return objectName(block.TenantName(), block.Shard, block.CompactionLevel, block.Id)
}
