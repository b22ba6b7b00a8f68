package statemachine

import (
	"context"
	"math"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/deletions"
	"github.com/skerrydb/skerry/statemachine/internal/heads"
	"github.com/skerrydb/skerry/statemachine/internal/replaced"
)

// This file has the reads that a leader uses to check that a job or a tombstone cannot destroy live data. None of them sees blocks in an outbox.

// Deletion returns the record of a tenant's deletion in a keyspace, or nil if there is none.
func (v View) Deletion(keyspace clusterv1.Keyspace, tenant string) (*raftlogv1.Deletion, error) {
	return deletions.Get(v.tx, keyspace, tenant)
}

// Hidden returns, for each deleted tenant, the time in Unix milliseconds up to which its datasets in segments are hidden.
func (v View) Hidden() (map[string]uint64, error) { return deletions.Hidden(v.tx) }

// headOf returns the head row of a tenant and shard, which may lack the blocks in pages. Segments are always indexed.
func (v View) headOf(tenant string, shard uint32) (*heads.Head, error) {
	if tenant == "" {
		return &heads.Head{}, nil
	}
	pair := heads.Pair{Tenant: tenant, Shard: shard}
	if last := *v.lastHead; last.Pair == pair {
		return &last, nil
	}
	head, err := v.heads.Row(pair)
	if err == nil {
		*v.lastHead = *head
	}
	return head, err
}

// wholeHeadOf is like headOf, and lists all unindexed blocks.
func (v View) wholeHeadOf(tenant string, shard uint32) (*heads.Head, error) {
	head, err := v.headOf(tenant, shard)
	if err == nil {
		head, err = head.Whole()
	}
	if err == nil {
		*v.lastHead = *head
	}
	return head, err
}

// Absent returns those of the given blocks that the group does not have.
func (v View) Absent(tenant string, shard uint32, blocks []string) ([]ulid.ULID, error) {
	ids, err := parseIDs(blocks)
	if err != nil {
		return nil, err
	}
	head, err := v.headOf(tenant, shard)
	return v.Index.Absent(tenant, shard, slices.DeleteFunc(ids, head.Has)), err
}

// UnknownSegments returns those of a stream's segments that the group neither has, nor remembers as compacted or
// removed, nor is having deleted. The group remembers segments for a day, from data format 8 on.
func (v View) UnknownSegments(shard uint32, ids []ulid.ULID) (unknown []ulid.ULID, err error) {
	ids, err = replaced.Without(v.tx, replaced.Owner{Shard: shard}, ids)
	if err != nil {
		return nil, err
	}
	for _, id := range v.Index.Absent("", shard, ids) {
		tombstone, err := v.Tombstones.Naming("", shard, id)
		if tombstone == nil && err == nil {
			for tombstone, err = range v.Tombstones.Taking("", shard, index.PartitionOf(id)) {
				break
			}
		}
		if err != nil {
			return nil, err
		}
		if tombstone == nil {
			unknown = append(unknown, id)
		}
	}
	return unknown, nil
}

// ObjectBytes returns the size of a block's object, or 0 if the group does not have the block or its size.
func (v View) ObjectBytes(tenant string, shard uint32, id ulid.ULID) (uint64, error) {
	head, err := v.headOf(tenant, shard)
	if err != nil {
		return 0, err
	}
	if !head.Has(id) {
		return v.Index.ObjectBytes(index.KeyOf(id, tenant, shard), id)
	}
	is := func(b heads.Block) bool { return b.ID == id }
	if !slices.ContainsFunc(head.Blocks, is) {
		if head, err = v.wholeHeadOf(tenant, shard); err != nil {
			return 0, err
		}
	}
	if i := slices.IndexFunc(head.Blocks, is); i >= 0 {
		return head.Blocks[i].ObjectBytes, nil
	}
	return 0, nil
}

// Datasets is like ObjectBytes, and also calls fn for each of the block's services.
func (v View) Datasets(tenant string, shard uint32, id ulid.ULID, fn func(index.DatasetInfo)) (uint64, error) {
	head, err := v.headOf(tenant, shard)
	if err != nil {
		return 0, err
	}
	if !head.Has(id) {
		return v.Index.Datasets(index.KeyOf(id, tenant, shard), id, fn)
	}
	var block metastorev1.BlockMeta
	err = v.heads.Read(head, []ulid.ULID{id}, func(_ ulid.ULID, encoded []byte) error { return block.UnmarshalVT(encoded) })
	for _, d := range block.GetDatasets() {
		if d.GetName() == 0 { // This is the tenant's index.
			continue
		}
		info := index.DatasetInfo{Tenant: tenant, Service: block.StringAt(d.GetName())}
		if sections := d.GetTableOfContents(); len(sections) > 1 {
			info.ProfileBytes = min(d.GetSize(), sections[1]-sections[0])
		}
		info.SymbolBytes = d.GetSize() - info.ProfileBytes
		fn(info)
	}
	return block.GetSize(), err
}

// HasUpTo reports whether the group has a block of a tenant and shard in the given partition or in an older one.
func (v View) HasUpTo(tenant string, shard uint32, partition uint64) (bool, error) {
	head, err := v.wholeHeadOf(tenant, shard)
	if err != nil {
		return false, err
	}
	oldest, found, err := v.Index.OldestLive(tenant, shard)
	return found && oldest <= partition || head.HasUpTo(endOfPartition(partition)), err
}

// MayProduce reports whether compacting the group's blocks may give a result with the given level and id. A result's id has the time
// of its first source, so this is possible only if the group has a lower-level block from the same millisecond.
func (v View) MayProduce(tenant string, shard, level uint32, id ulid.ULID) (bool, error) {
	for _, owner := range []string{tenant, ""} {
		found, err := v.Index.HasBelow(index.KeyOf(id, owner, shard), level, id)
		if found || err != nil {
			return found, err
		}
	}
	head, err := v.wholeHeadOf(tenant, shard)
	if err != nil {
		return false, err
	}
	return level > heads.Level && slices.ContainsFunc(head.Blocks, func(b heads.Block) bool { return b.ID.Time() == id.Time() }), nil
}

// WouldDelete returns a bool: whether queries find data in the group that a deletion would remove. The service is empty
// for a whole tenant.
type WouldDelete struct {
	Context context.Context
	Ranges  []*clusterv1.RangeRef
	*raftlogv1.DeletedService
}

func (q WouldDelete) read(v *view) (any, error) {
	all := BlockQuery{Tenants: []string{q.Tenant}, Start: math.MinInt64, End: math.MaxInt64}
	if q.Service != "" {
		all.Matchers = []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "service_name", q.Service)}
	}
	found := false
	visit := func(encoded []byte) error {
		block := &metastorev1.BlockMeta{}
		err := block.UnmarshalVT(encoded)
		found = found || q.HidesAny(block)
		return err
	}
	_, err := search(v.blocks(q.Context, q.Ranges...), all, func(ctx context.Context, of index.Query) (*index.BlockSearch, error) {
		of.Visit = visit
		of.VisitUntil = q.Until
		return v.index.SearchBlocks(ctx, of)
	})
	return found, err
}
