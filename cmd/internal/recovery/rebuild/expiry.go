package rebuild

import (
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// This file keeps the blocks that retention had removed before a backup out of the restored index (invariant
// expired-blocks-stay-out). Their objects stay for a day, and backups omit their tombstones, because an undo may follow.
// An undo comes with a longer period or a higher limit, so the present limits tell the two cases apart.

// Expired objects were not added after a restore, because retention had removed them before the backup.
const Expired Verdict = "expired"

const (
	// partitionLength is the unit in which retention removes blocks. It never changes.
	partitionLength = 6 * time.Hour
	// lastingLevel is the level from which size limits count a block.
	lastingLevel = 3
)

// Limits are a tenant's retention period and size limit. 0 means none.
type Limits struct {
	Period time.Duration
	Bytes  uint64
}

// Expiry decides which blocks are Expired. It serves one scan.
type Expiry struct {
	// At is the time of the backup.
	At time.Time
	// Limits returns a tenant's present limits.
	Limits func(tenant string) Limits

	histories map[string]*history
}

// history describes the fully compacted blocks that a restored index has of a tenant with a size limit.
type history struct {
	bytes uint64
	// start is the oldest partition that a size limit has left. The partitions before displaced do not fit the present one.
	start, displaced time.Time
}

func partitionOf(t time.Time) time.Time { return t.Truncate(partitionLength).UTC() }

// noteListed adds a block of the restored index to its tenant's history.
func (e *Expiry) noteListed(block *metastorev1.BlockMeta, at blockobject.Location) {
	if e == nil || block.CompactionLevel < lastingLevel || e.Limits(at.Directory).Bytes == 0 {
		return
	}
	// A block with much later data outlasts its partition.
	partition := partitionOf(time.UnixMilli(max(int64(at.ID.Time()), block.MaxTime)))
	if e.histories == nil {
		e.histories = map[string]*history{}
	}
	h := e.histories[at.Directory]
	if h == nil {
		h = &history{start: partition}
		e.histories[at.Directory] = h
	}
	h.bytes += block.Size
	if partition.Before(h.start) {
		h.start = partition
	}
}

// findDisplaced finds the partitions that do not fit their tenants' size limits. For example, the backup has 90 bytes, and
// the bucket has two older partitions of 20 each. A limit of 100 displaces both, one of 120 the older, and one of 130 none.
func (r *run) findDisplaced(ctx context.Context) error {
	expiry := r.options.Expiry
	if expiry == nil || len(expiry.histories) == 0 {
		return nil
	}
	shards, err := r.shards(ctx)
	if err != nil {
		return err
	}
	older := map[string]map[time.Time]uint64{}
	for tenant := range expiry.histories {
		older[tenant] = map[time.Time]uint64{}
	}
	for _, shard := range shards {
		tenants, err := r.tenants(ctx, shard)
		if err != nil {
			return err
		}
		limited := filter(tenants, func(tenant string) bool { return older[tenant] != nil })
		err = each(ctx, listsMax, limited, func(ctx context.Context, tenant string) error {
			return r.addOlder(ctx, shard, tenant, older[tenant])
		})
		if err != nil {
			return err
		}
	}
	for tenant, h := range expiry.histories {
		for _, partition := range slices.Backward(slices.SortedFunc(maps.Keys(older[tenant]), time.Time.Compare)) {
			h.bytes += older[tenant][partition]
			if h.bytes > expiry.Limits(tenant).Bytes {
				h.displaced = partition.Add(partitionLength)
				break
			}
		}
	}
	return nil
}

// addOlder adds up, by partition, a folder's unindexed objects that are older than their tenant's history.
func (r *run) addOlder(ctx context.Context, shard uint32, tenant string, sizes map[time.Time]uint64) error {
	folder := objects.ListOptions{Prefix: shardPrefix(blockobject.BlockPrefix, shard) + tenant + "/"}
	for entry, err := range r.bucket.List(ctx, folder) { // Names sort by time.
		at, valid := blockobject.Parse(entry.Name)
		if err != nil || valid && !at.ID.Timestamp().Before(r.options.Expiry.histories[tenant].start) {
			return err
		}
		if valid && !r.entries.has(at) {
			sizes[partitionOf(at.ID.Timestamp())] += uint64(entry.Size)
		}
	}
	return nil
}

// rejectExpired rejects those of a shard's objects that retention had removed before the backup. A segment may have expired
// for only some of its tenants. It is then compared without their profiles, whose results are gone.
func (r *run) rejectExpired(all []*object) {
	expiry := r.options.Expiry
	if expiry == nil {
		return
	}
	// A result has the time of its first source in its id. If the backup lists that source, the job was still running.
	type origin struct {
		tenant string
		time   uint64
	}
	running := map[origin]bool{}
	for _, o := range filter(all, (*object).indexed) {
		running[origin{o.block.TenantName(), o.location.ID.Time()}] = true
	}
	for _, o := range all {
		tenant, made := o.block.TenantName(), o.location.ID.Time()
		isNew := o.entry.Modified.After(expiry.At) || running[origin{tenant, made}] || running[origin{"", made}]
		if o.state != unindexed || isNew {
			continue
		}
		// A block expires with its partition. But a source may have gone into a result of an earlier one, and expired with that.
		ended := max(o.block.MaxTime, int64(made))
		if o.block.CompactionLevel >= lastingLevel {
			ended = max(ended, partitionOf(o.location.ID.Timestamp()).Add(partitionLength).UnixMilli())
		}
		pastPeriod := func(d *metastorev1.Dataset) bool {
			period := expiry.Limits(o.block.StringAt(d.Tenant)).Period
			return period > 0 && ended < expiry.At.Add(-period).UnixMilli()
		}
		switch h, past := expiry.histories[tenant], len(filter(o.block.Datasets, pastPeriod)); {
		case h != nil && o.location.ID.Timestamp().Before(h.displaced):
			o.reject(Expired, "the backup lacks it, and it does not fit its tenant's size limit")
		case past == 0:
		case past == len(o.block.Datasets):
			o.reject(Expired, "the backup lacks it, and it was past its retention period by then")
		case !r.checks: // A check may delete the segment, which needs proof for every profile.
			o.block = proto.CloneOf(o.block)
			o.block.Datasets = slices.DeleteFunc(o.block.Datasets, pastPeriod)
		}
	}
}
