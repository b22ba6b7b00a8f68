package rebuild

import (
	"time"

	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
)

// object is a block's object in the bucket.
type object struct {
	location blockobject.Location
	entry    objects.Entry
	// block is the metadata from the index or, for an unindexed object, from its footer, or nil. It omits deleted
	// datasets. footer is the footer's metadata, including those datasets.
	block, footer *metastorev1.BlockMeta
	// listed is set if the run has found the block in the index, and indexed while the block is there.
	listed, indexed bool
	// lastUsed is the time of the backup that lists the block, or else the time at which its object was written.
	lastUsed time.Time
	// expired is set if retention has removed the block, and absent if the object does not exist.
	expired, absent bool
	// withheld is the error of an object that exists, but that the store does not return.
	withheld error
	// removal is set if an operator has removed the block, and deleted if it has only data of a deleted tenant.
	removal *backup.Removal
	deleted bool
	// rewritable is set if the block is older than the deletion of one of its tenant's services.
	rewritable bool
	// barred is the verdict of a block that cannot be added, and why is the reason. busy is set if it cannot be removed.
	barred Verdict
	why    string
	busy   bool
	// doubt is the reason why the verdict could not be confirmed by comparing profiles. It is empty if the verdict is confirmed.
	doubt string

	// findLots sets the next fields. number identifies the block within its shard. doubted is set if the block's place in
	// the index is in doubt, compared if it is such a block or overlaps one, and unreadable if its profiles cannot be read.
	number                        int
	doubted, compared, unreadable bool
	holds, keeps                  []*lot
	// rivals are the blocks that must not be indexed together with this one, because they share profiles with it.
	rivals []*object
	// unproven are the blocks that may share profiles with this one: their times overlap, and one of the two is unreadable.
	unproven []*object

	// selectBlocks sets the last fields. chosen is set if the index is to have the block. unwanted marks a last resort: a
	// removed duplicate, or a result with the profiles of a removed block. blockers counts the rivals that must stay chosen.
	chosen, unwanted bool
	blockers         int
	// heldBack is set if only the operator may add the block, because of an unproven one.
	heldBack bool
}

func (o *object) level() uint32 { return o.block.CompactionLevel }

// counts reports whether a block is the valid copy of its profiles, so that no other copy may be added. That includes a block that
// retention has removed, because an undo may bring it back.
func (o *object) counts() bool { return o.indexed || o.expired }

// bar keeps a block out of the index. The first reason counts.
func (o *object) bar(verdict Verdict, why string) {
	if o.barred == "" {
		o.barred = verdict
		o.why = why
	}
}

// firstSourceOf reports whether a block has the level and id of a result's first source, whose time the result's id takes.
func (o *object) firstSourceOf(result *object) bool {
	return o.level()+1 >= result.level() && o.precedes(result) && o.location.ID.Time() == result.location.ID.Time()
}

// precedes reports whether a result comes later in compaction than the block. It then has a higher level, or it is a
// rewrite with a delete filter, which keeps the level and the id's time, and makes the object smaller.
func (o *object) precedes(result *object) bool {
	if o.level() != result.level() {
		return o.level() < result.level()
	}
	return o.rewritable && o.location.ID.Time() == result.location.ID.Time() && o.block.Size > result.block.Size
}
