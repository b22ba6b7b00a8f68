package statemachine

import (
	"context"
	"math"

	"github.com/prometheus/prometheus/model/labels"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/deletions"
)

// TenantDeletion is a group's record of the deletion of a tenant, or of one of its services.
type TenantDeletion struct {
	Keyspace clusterv1.Keyspace
	Tenant   string
	// Until is in Unix milliseconds.
	Until uint64
	// Service is empty for the whole tenant.
	Service string
	raftlogv1.Window
}

// Message returns the deletion in the form of commands and calls.
func (d TenantDeletion) Message() *raftlogv1.DeletedService {
	return &raftlogv1.DeletedService{Tenant: d.Tenant, Service: d.Service, Until: d.Until, From: d.From, To: d.To}
}

// TenantDeletions lists the deletions that the group knows.
func (v View) TenantDeletions() (all []TenantDeletion, err error) {
	for _, keyspace := range deletions.Keyspaces {
		err := deletions.Each(v.tx, keyspace, nil, func(tenant string, row *raftlogv1.Deletion) {
			if row.GetUntil() > 0 {
				all = append(all, TenantDeletion{Keyspace: keyspace, Tenant: tenant, Until: row.GetUntil()})
			}
			for _, s := range row.GetServices() {
				all = append(all, TenantDeletion{keyspace, tenant, s.GetUntil(), s.GetService(), s.Window()})
			}
		})
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

// Undeleted describes what a deletion has yet to remove from a group's ranges of one keyspace.
type Undeleted struct {
	// Known means that the group has recorded the deletion, or a later one.
	Known  bool
	Blocks uint64
	// DataEnd is the latest data time of those blocks, and of the others on their shards, in Unix milliseconds.
	DataEnd int64
	// CompactedEnd is the latest data time of those blocks alone, without segments.
	CompactedEnd int64
}

// Undeleted returns what a deletion would still remove. Like the command, it leaves out the
// shards to which a transfer has applied the deletion, because their old ids belong to later data.
func (v View) Undeleted(ctx context.Context, d TenantDeletion) (left Undeleted, err error) {
	tenant, until := d.Tenant, d.Until
	row, err := deletions.Row(v.tx, d.Keyspace, tenant)
	if err != nil {
		return left, err
	}
	left.Known = d.Service == "" && row.GetUntil() >= until
	for _, s := range row.GetServices() {
		left.Known = left.Known || s.GetService() == d.Service && s.Window() == d.Window && s.GetUntil() >= until
	}
	if d.Service != "" || d.Keyspace == ofStreams { // These deletions only hide data, and do so at once.
		if left.Known {
			return left, nil
		}
		return v.unhidden(ctx, d)
	}
	old, ends, oldEnds := map[uint32]uint64{}, map[uint32]int64{}, map[uint32]int64{}
	note := func(shard uint32, created uint64, end int64) {
		ends[shard] = max(ends[shard], end)
		if created <= until {
			old[shard]++
			oldEnds[shard] = max(oldEnds[shard], end)
		}
	}
	err = v.Index.EachOwned(clusterv1.Keyspace_KEYSPACE_TENANT, tenant, func(key index.ShardKey, bounds index.Bounds) error {
		if key.Partition*1000 > until {
			ends[key.Shard] = max(ends[key.Shard], bounds.Max)
			return nil
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		return v.Index.EachBlock(key, func(b index.BlockInfo) { note(key.Shard, b.ID.Time(), b.Max) })
	})
	if err != nil {
		return left, err
	}
	lo, hi := clusterv1.TenantSpan(tenant)
	for head, err := range headsWithBlocks(ctx, v.heads, lo, hi) {
		if err == nil && head.Tenant != tenant {
			continue
		}
		if err == nil {
			head, err = head.Whole()
		}
		if err != nil {
			return left, err
		}
		for _, b := range head.Blocks {
			note(head.Shard, b.ID.Time(), b.MaxTime)
		}
	}
	for shard, blocks := range old {
		head, err := v.headOf(tenant, shard)
		if err != nil {
			return left, err
		}
		if head.Mark.DeletedUntil < until {
			left.Blocks += blocks
			left.DataEnd = max(left.DataEnd, ends[shard])
			left.CompactedEnd = max(left.CompactedEnd, oldEnds[shard])
		}
	}
	return left, nil
}

// unhidden describes the data that a deletion would hide, in a group that does not know it.
func (v View) unhidden(ctx context.Context, d TenantDeletion) (left Undeleted, err error) {
	all := BlockQuery{Tenants: []string{d.Tenant}, Start: math.MinInt64, End: math.MaxInt64}
	if d.Service != "" {
		all.Matchers = []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "service_name", d.Service)}
	}
	hasOld, ends := map[uint32]bool{}, map[uint32]int64{}
	visit := func(encoded []byte) error {
		block := &metastorev1.BlockMeta{}
		if err := block.UnmarshalVT(encoded); err != nil {
			return err
		}
		var end int64
		for _, dataset := range block.GetDatasets() { // The search has left only those that match.
			end = max(end, dataset.GetMaxTime())
		}
		covered := d.Message().HidesAny(block)
		if covered || d.Whole() { // A window never hides the result of a job that has other blocks.
			ends[block.GetShard()] = max(ends[block.GetShard()], end)
		}
		if covered {
			left.Blocks++
			hasOld[block.GetShard()] = true
			if block.GetCompactionLevel() > 0 {
				left.CompactedEnd = max(left.CompactedEnd, end)
			}
		}
		return nil
	}
	reader, err := newView(v.tx, v.memory)
	if err != nil {
		return left, err
	}
	span := &clusterv1.RangeRef{Keyspace: ofStreams}
	if d.Keyspace == ofTenants {
		span = clusterv1.TenantRef(d.Tenant)
	}
	_, err = search(reader.blocks(ctx, v.rangesIn(span)...), all, func(ctx context.Context, of index.Query) (*index.BlockSearch, error) {
		of.Visit = visit
		of.VisitUntil = math.MaxUint64
		return reader.index.SearchBlocks(ctx, of)
	})
	for shard, end := range ends {
		// A tenant's deletion also discards its results of all running jobs of segments, however new these are.
		if hasOld[shard] || d.Service == "" {
			left.DataEnd = max(left.DataEnd, end)
		}
	}
	return left, err
}

// rangesIn returns the group's ranges that overlap a span.
func (v View) rangesIn(span *clusterv1.RangeRef) (refs []*clusterv1.RangeRef) {
	for _, r := range v.Ranges {
		if r.Overlaps(span) {
			refs = append(refs, &clusterv1.RangeRef{Keyspace: r.GetKeyspace(), Lo: r.GetLo(), Hi: r.GetHi(), Epoch: r.GetEpoch()})
		}
	}
	return refs
}
