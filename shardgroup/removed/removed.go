// Package removed has the one rule that says whether a dataset was removed, and why. Whatever adds objects to the index or
// judges them asks this rule. Its facts are kept in the bucket, so they outlive the cluster. See DESIGN.md.
package removed

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/planner/retention"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// clockMargin is how far a time may lie past a deletion's cutoff, because segments stay open and clocks differ.
const clockMargin = time.Minute

// Cause says why a dataset must not be served. A later cause in this list is more certain.
type Cause int

// The data of Expired and of the causes after it can be deleted.
const (
	Kept Cause = iota
	Spanned
	LeftBehind
	Expired
	Swept
	Deleted
)

func (c Cause) String() string {
	return [...]string{
		Spanned:    "the block has data from after a deletion, but its id is older than the deletion",
		LeftBehind: "the previous metastore did not list it when the migration ended",
		Expired:    "it is past its retention period",
		Swept:      "retention has removed it",
		Deleted:    "its data was deleted",
	}[c]
}

// Facts holds what is known about removals. The zero value knows none.
type Facts struct {
	// Tenants maps the deleted tenants to their cutoffs, in Unix milliseconds.
	Tenants  map[string]uint64
	Services raftlogv1.ServiceCutoffs
	// records is sorted by time, the newest first.
	records []*Record
}

// NoteDeletion adds the deletion of a service, or of a whole tenant if the service is empty.
func (f *Facts) NoteDeletion(d *raftlogv1.DeletedService) {
	if d.Service != "" {
		f.Services.Add(d.Tenant, d)
		return
	}
	if f.Tenants == nil {
		f.Tenants = map[string]uint64{}
	}
	f.Tenants[d.Tenant] = max(f.Tenants[d.Tenant], d.Until)
}

// NoteListed adds the deletions that a group has listed.
func (f *Facts) NoteListed(list interface {
	GetDeletedTenants() map[string]uint64
	GetDeletedServices() []*raftlogv1.DeletedService
}) {
	for tenant, until := range list.GetDeletedTenants() {
		f.NoteDeletion(&raftlogv1.DeletedService{Tenant: tenant, Until: until})
	}
	for _, d := range list.GetDeletedServices() {
		f.NoteDeletion(d)
	}
}

// Knows reports whether the facts have a deletion, or one that differs only by a later cutoff.
func (f *Facts) Knows(d *raftlogv1.DeletedService) bool {
	if d.Service != "" {
		return f.Services.Knows(d)
	}
	return f.Tenants[d.Tenant] >= d.Until
}

// Causes has the cause of each dataset of a block.
type Causes []Cause

// Judge is the rule. It says for each dataset whether it was removed, given the time at which the block's object was
// uploaded. It does no I/O, and reads no clock and no setting. DESIGN.md has a worked example.
func (f *Facts) Judge(block *metastorev1.BlockMeta, uploaded time.Time) Causes {
	id, _ := metastorev1.ParseID(block.Id) // A block with an invalid id is never added.
	ofObject := f.JudgeName(blockobject.Of(block.TenantName(), block.Shard, block.CompactionLevel, id), uploaded)
	causes, ofTenant := make(Causes, len(block.Datasets)), map[string]Cause{}
	for i, d := range block.Datasets {
		tenant := block.StringAt(d.Tenant)
		rangeOf := func() raftlogv1.Window { return raftlogv1.RangeOf(block, tenant) }
		if _, judged := ofTenant[tenant]; !judged {
			ofTenant[tenant] = ofObject
			if f.expired(tenant, block.Shard, id.Timestamp(), time.UnixMilli(rangeOf().To), uploaded) {
				ofTenant[tenant] = max(ofObject, Expired)
			}
		}
		causes[i] = ofTenant[tenant]

		// A block's id has the time of its oldest source, so another metastore may have put later data into it. That
		// cannot be so if it was uploaded well before the cutoff, whatever dates its clients gave.
		byDeletion := func(until uint64, end int64, margin time.Duration) {
			cutoff := time.UnixMilli(int64(until))
			later := time.UnixMilli(end).After(cutoff.Add(margin)) && uploaded.After(cutoff.Add(-clockMargin))
			if later && block.CompactionLevel > 0 {
				causes[i] = max(causes[i], Spanned)
			} else {
				causes[i] = Deleted
			}
		}
		if until, deleted := f.Tenants[tenant]; deleted && id.Time() <= until {
			byDeletion(until, max(block.MaxTime, d.MaxTime), 0)
		}
		if s := f.Services.Hiding(tenant, block.StringAt(d.Name), id.Time(), rangeOf); s != nil {
			byDeletion(s.Until, d.MaxTime, clockMargin)
		}
	}
	return causes
}

// JudgeName is the part of the rule that needs only an object's name, so it also works for one that cannot be read.
func (f *Facts) JudgeName(at blockobject.Location, uploaded time.Time) Cause {
	name, r := at.Name(), f.retentionAt(at.Tenant(), at.Shard)[0]
	if r.knew(uploaded) && (r.names(name) || at.ID.Timestamp().Before(r.Folders[Folder(at.Tenant(), at.Shard)])) {
		return Swept
	}
	if slices.ContainsFunc(f.records, func(r *Record) bool { return r.ofMigration() && r.knew(uploaded) && r.names(name) }) {
		return LeftBehind
	}
	return Kept
}

// knew reports whether an object was in the bucket when the record was true.
func (r *Record) knew(uploaded time.Time) bool { return !uploaded.After(r.Written) }

// expired reports whether retention has got past a tenant's data in a block, given the time of its id and the data's end.
//
// Example: a cluster that kept 90 days is lost, and its successor starts with 31 by mistake. The successor has never
// looked for a block of 40 days, so its record does not decide. The earlier record does, and keeps the block.
func (f *Facts) expired(tenant string, shard uint32, created, end, uploaded time.Time) bool {
	partitionEnd := created.Truncate(retention.PartitionDuration).Add(retention.PartitionDuration)
	before := func(limit time.Time) bool { return !partitionEnd.After(limit) && end.Before(limit) }
	for _, r := range f.retentionAt(tenant, shard) {
		period := r.periods.Of(tenant)
		swept := before(r.Folders[Folder(tenant, shard)])
		passed := period > 0 && before(r.Passed.Add(-period))
		neverSeen := uploaded.Before(r.Inherited) && before(r.Inherited.Add(-period))
		if swept || !passed || !neverSeen {
			return r.knew(uploaded) && (swept || passed)
		}
	}
	return false
}

// Folder returns the prefix of a tenant's blocks in a shard. The empty tenant stands for segments.
func Folder(tenant string, shard uint32) string {
	if tenant == "" {
		return fmt.Sprintf("%s%d/%s/", blockobject.SegmentPrefix, shard, blockobject.AnonymousDirectory)
	}
	return fmt.Sprintf("%s%d/%s/", blockobject.BlockPrefix, shard, tenant)
}

// Whole returns the least certain cause of a block's profiles. So it is Kept unless all of them were removed. Datasets
// without a name are indexes of the others, and count only if there are no others.
func (c Causes) Whole(block *metastorev1.BlockMeta) Cause {
	var named Causes
	for i, d := range block.Datasets {
		if block.StringAt(d.Name) != "" {
			named = append(named, c[i])
		}
	}
	switch {
	case len(named) > 0:
		return slices.Min(named)
	case len(c) > 0:
		return slices.Min(c)
	}
	return Kept
}

// Without returns a copy of a block without the datasets that have one of some causes.
func (c Causes) Without(block *metastorev1.BlockMeta, causes ...Cause) *metastorev1.BlockMeta {
	rest := proto.CloneOf(block)
	rest.Datasets = nil
	for i, d := range block.Datasets {
		if !slices.Contains(causes, c[i]) {
			rest.Datasets = append(rest.Datasets, d)
		}
	}
	return rest
}

// Listed is Visible for a block that an index lists. A tenant's deletion has removed that tenant's own blocks, so one that
// is listed all the same has later data, which older releases compacted into blocks with older ids.
func (f *Facts) Listed(block *metastorev1.BlockMeta) *metastorev1.BlockMeta {
	if block.GetCompactionLevel() > 0 {
		return f.Services.Visible(block)
	}
	return f.Visible(block)
}

// Visible returns a block without its deleted datasets. That may be the block itself.
func (f *Facts) Visible(block *metastorev1.BlockMeta) *metastorev1.BlockMeta {
	block = f.Services.Visible(block)
	if len(f.Tenants) == 0 || block == nil {
		return block
	}
	deletions := Facts{Tenants: f.Tenants}
	if causes := deletions.Judge(block, time.Time{}); slices.Contains(causes, Deleted) {
		return causes.Without(block, Deleted)
	}
	return block
}
