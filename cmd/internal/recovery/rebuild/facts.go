package rebuild

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/internal/shell"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/shardgroup/removed"
	"github.com/skerrydb/skerry/storage/objects"
)

// This file is step 1 of the decision: what is known of each object, without looking at any other.

// state says whether the index has a block now.
type state int

const (
	unindexed state = iota
	// An expired block was removed by retention. An undo may bring it back, so no other copy of its profiles may be added.
	expired
	indexed
	// A busy block is indexed, and the index has declined to remove it.
	busy
)

// object holds the facts about a block and its object in the bucket.
type object struct {
	location blockobject.Location
	entry    objects.Entry
	// block is the metadata from the index or, for an unindexed object, from its footer, or nil. It omits deleted
	// datasets. footer is the footer's metadata, including those datasets. Both omit the expired ones of a segment.
	block, footer *metastorev1.BlockMeta
	// absent is set if the object does not exist. storeErr is the reason why the store does not return one that exists.
	absent   bool
	storeErr error

	state state
	// listed is set if the index had the block when the run started.
	listed bool
	// letter is the name of the segment's dead letter, if it has one.
	letter string
	// cause says why none of the block's data may be served, if that is so.
	cause removed.Cause
	// rewritable is set if the block is older than the deletion of one of its tenant's services.
	rewritable bool
	// doomed is set if retention has removed the block, and no undo can bring it back.
	doomed bool
	// standsIn is set for a held segment that a result of compaction has given way to.
	standsIn bool
	// removal is set if an operator has removed the block.
	removal *backup.Removal
	// rejection is set if the block cannot be added, whatever profiles it has.
	rejection rejection
}

type rejection struct {
	verdict Verdict
	reason  string
}

func (o *object) level() uint32  { return o.block.CompactionLevel }
func (o *object) indexed() bool  { return o.state == indexed || o.state == busy }
func (o *object) rejected() bool { return o.rejection.verdict != "" }

// reject keeps a block out of the index. The first reason counts.
func (o *object) reject(verdict Verdict, reason string) {
	o.rejection = cmp.Or(o.rejection, rejection{verdict, reason})
}

// intact reports whether an object has the size that its metadata records. Only an intact copy justifies deleting another.
func (o *object) intact() bool { return o.block.Size == 0 || o.block.Size == uint64(o.entry.Size) }

// facts holds what the cluster and the bucket's records say about all objects.
type facts struct {
	options *Options
	// entries has the objects that the index referred to at the start. owners has the tenants of those segments that have one.
	entries entries
	owners  map[blockobject.Location]string
	// quarantined lists the ids of blocks that must not be added.
	quarantined []string
	// removals holds the operators' removals of blocks, by object name.
	removals map[string]*backup.Removal
	// losses lists the blocks that an operator has given up, and the results whose footers cannot be read.
	losses []blockobject.Location
}

// classify completes the facts about an object that has metadata.
func (f *facts) classify(o *object) {
	tombstones, restored := &f.options.Tombstones, f.options.Restored != nil
	if f.wasIndexed(o) {
		o.state = indexed
	}
	o.listed = o.indexed()
	o.rewritable = o.level() > 0 && tombstones.Removed.Services.Covers(o.block.TenantName(), o.location.ID.Time())
	if !o.listed || restored {
		o.removal = f.removalOf(o)
	}
	if !o.listed && tombstones.blocks[o.location] {
		o.reject(Tombstoned, "")
		undoEnds, expired := tombstones.ofRetention[o.location]
		// Rolled-back disks do not know whether an operator has undone the removal after their snapshot.
		o.doomed = expired && restored && undoEnds.Before(f.options.Restored.At)
	}
	if o.removal != nil && !o.removal.Duplicate {
		o.reject(Excluded, removedText(o.removal))
	}
	swept := tombstones.cover(o.location)
	if restored { // A catch-up does not trust a partition's tombstone, because an undo may have withdrawn it after the backup.
		swept = tombstones.undoable(o.location)
	}
	switch {
	case o.listed && !restored:
	case !o.listed && swept && !o.rejected():
		o.state = expired
	case o.rejection.verdict != Tombstoned:
		f.applyRule(o)
	}
	if o.listed {
		return
	}
	if slices.Contains(f.quarantined, o.location.ID.String()) {
		letter := blockobject.DeadLetterOf(o.block.TenantName(), o.location.Shard, o.level(), o.location.ID)
		o.reject(Quarantined, "an earlier attempt to add this block made a replica stop; once the cause is fixed, run: "+
			shell.Command("dlq retry", "dlq-rejected/"+strings.TrimPrefix(letter.Name(), "dlq/")))
	}
}

// noteRefusal records why the index has refused a block. A block under a partition's final tombstone has expired, and
// must not keep a catch-up open, because no worker runs until that ends (invariant expired-blocks-hold-up-nothing).
func (f *facts) noteRefusal(o *object, reason string) {
	restored := f.options.Restored
	if restored == nil || restored.Buried == "" || !strings.Contains(reason, restored.Buried) {
		o.reject(Refused, reason)
		return
	}
	// The lost cluster may have finished the tombstone, and then got a late block, or an object that was uploaded again.
	if o.entry.Modified.After(f.options.Restored.At) {
		o.reject(Refused, "retention is deleting the block's partition, but the object is newer than the backup: move it out "+
			"of the bucket, and repeat the command; put it back and rebuild once the partition has no tombstone: skerry tombstones list")
		return
	}
	o.reject(Tombstoned, restored.Buried)
	o.doomed = true
}

// applyRule keeps an object out of the index if all its data was removed (invariant removed-stays-removed). Of a
// segment that other tenants still need, it leaves out the expired datasets.
func (f *facts) applyRule(o *object) {
	block := cmp.Or(o.footer, o.block)
	// A record that is older than the backup says nothing about a block that the backup lists.
	causes := f.options.Tombstones.Removed.Judge(block, f.options.lastUsed(o))
	if o.cause = causes.Whole(block); o.listed { // Only dropSwept and settleAbsent take a block out of a restored index.
		return
	}
	switch o.cause {
	case removed.Deleted:
		o.reject(Excluded, o.cause.String())
	case removed.Spanned:
		o.reject(Refused, o.cause.String()+": move the object out of the bucket, or see docs/recovery.md")
	case removed.LeftBehind:
		o.reject(Abandoned, o.cause.String())
	case removed.Expired:
		o.reject(Expired, o.cause.String())
	case removed.Swept:
		if !o.rejected() {
			o.state = expired
		}
	case removed.Kept:
		if slices.Contains(causes, removed.Expired) {
			o.footer = causes.Without(block, removed.Expired)
			o.block = f.options.Tombstones.Removed.Visible(o.footer)
		}
	}
}

// removable reports whether an unindexed object can be deleted without comparing its profiles.
func (o *object) removable() bool {
	return !o.indexed() && o.cause >= removed.Expired && o.letter == "" && o.removal == nil
}

// wasIndexed reports whether a block has left the index during the run. It counts as still indexed, because the listing
// may lack the results that replaced it. No block is compacted during a catch-up.
func (f *facts) wasIndexed(o *object) bool {
	return f.entries.has(o.location) && f.options.Restored == nil
}

// removalOf returns the operator's removal that applies to an object, or nil.
func (f *facts) removalOf(o *object) *backup.Removal {
	if removal := f.removals[o.entry.Name]; removal != nil && removal.Covers(o.entry.Size) {
		return removal
	}
	return nil
}

func removedText(removal *backup.Removal) string {
	return "an operator has removed the block; to add it again: " +
		shell.Command("rebuild -leave-out ?", backup.Record{Removal: removal}.ID())
}

// asked reports whether Since and Tenant select an object, as far as its name shows.
func (o *Options) asked(x *object) bool {
	ofTenant := o.Tenant == "" || x.location.Kind == blockobject.Segment || x.location.Directory == o.Tenant
	return ofTenant && !x.location.ID.Timestamp().Before(o.Since)
}

// selected is like asked, but also leaves out the segments without data of Tenant.
func (o *Options) selected(x *object) bool {
	if o.Tenant == "" || x.location.Kind == blockobject.Block {
		return o.asked(x)
	}
	block := cmp.Or(x.footer, x.block)
	return o.asked(x) && slices.ContainsFunc(block.Datasets, func(d *metastorev1.Dataset) bool { return block.StringAt(d.Tenant) == o.Tenant })
}

// young reports whether an object's writer may be about to add it.
func (o *Options) young(x *object) bool {
	return o.Restored == nil && o.Now.Sub(x.entry.Modified) < o.MinAge
}

// lastUsed returns the time of the backup that lists a block, or else the time at which its object was written.
func (o *Options) lastUsed(x *object) time.Time {
	if x.listed && o.Restored != nil && x.entry.Modified.Before(o.Restored.At) {
		return o.Restored.At
	}
	return x.entry.Modified
}
