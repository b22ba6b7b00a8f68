package statemachine

import (
	"errors"
	"fmt"

	sm "github.com/lni/dragonboat/v4/statemachine"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/directory"
	"github.com/skerrydb/skerry/statemachine/internal/heads"
	"github.com/skerrydb/skerry/statemachine/internal/moves"
	"github.com/skerrydb/skerry/statemachine/internal/ranges"
	"github.com/skerrydb/skerry/statemachine/internal/replaced"
	"github.com/skerrydb/skerry/statemachine/internal/results"
	"github.com/skerrydb/skerry/statemachine/jobs"
	"github.com/skerrydb/skerry/statemachine/outbox"
	"github.com/skerrydb/skerry/statemachine/queue"
	"github.com/skerrydb/skerry/statemachine/tombstones"
	"github.com/skerrydb/skerry/storage/kv"
)

// handler applies one command. To refuse a command, it returns the refusal as the result: returning an error would stop the
// replica. A handler must finish all its checks before it changes any row.
type handler func(*update, *raftlogv1.Command) (*raftlogv1.Result, error)

// decoding returns a handler that decodes a command's payload for handle, and refuses the command if that fails.
func decoding[T any, P interface {
	*T
	UnmarshalVT([]byte) error
}](handle func(*update, *raftlogv1.Command, P) (*raftlogv1.Result, error)) handler {
	return func(u *update, command *raftlogv1.Command) (*raftlogv1.Result, error) {
		payload := P(new(T))
		if err := payload.UnmarshalVT(command.GetPayload()); err != nil {
			return results.Invalid(err), nil
		}
		return handle(u, command, payload)
	}
}

// versionedHandler pairs a handler with the first data format (Cluster.active_version) in which its commands may be proposed.
type versionedHandler struct {
	format uint32
	handle handler
}

const first = clusterv1.FirstFormat

var dataHandlers = map[raftlogv1.Kind]versionedHandler{
	raftlogv1.Kind_KIND_INIT_GROUP:       {first, decoding(initGroup)},
	raftlogv1.Kind_KIND_CLAIM_LEADERSHIP: {first, decoding(claimLeadership)},
	raftlogv1.Kind_KIND_ADD_BLOCK:        {first, addBlock},

	raftlogv1.Kind_KIND_DECIDE_COMPACTION:        {first, decideCompaction},
	raftlogv1.Kind_KIND_DECIDE_PACKED_COMPACTION: {clusterv1.FeaturePackedTransfers.Format(), decideCompaction},
	raftlogv1.Kind_KIND_CONTROL_COMPACTION:       {first, decoding(controlCompaction)},
	raftlogv1.Kind_KIND_DECIDE_RETENTION:         {first, decoding(decideRetention)},
	raftlogv1.Kind_KIND_DELETE_TENANT:            {first, decoding(deleteTenant)},

	raftlogv1.Kind_KIND_REPLACE_RANGES: {first, decoding(replaceRanges)},
	raftlogv1.Kind_KIND_MOVE_RANGE:     {clusterv1.FeatureMoves.Format(), decoding(moveRange)},

	raftlogv1.Kind_KIND_ACCEPT_TRANSFERS: {first, acceptTransfers},
	raftlogv1.Kind_KIND_ACK_TRANSFERS:    {first, decoding(ackTransfers)},

	raftlogv1.Kind_KIND_IMPORT_TOMBSTONES:          {first, decoding(importTombstones)},
	raftlogv1.Kind_KIND_IMPORT_YIELDING_TOMBSTONES: {clusterv1.FeatureYieldingTombstones.Format(), decoding(importTombstones)},

	raftlogv1.Kind_KIND_REMOVE_BLOCKS: {clusterv1.FeatureRemoveBlocks.Format(), decoding(removeBlocks)},

	raftlogv1.Kind_KIND_SWEEP_RETENTION:   {clusterv1.FeatureRetentionApprovals.Format(), decoding(sweepRetention)},
	raftlogv1.Kind_KIND_APPROVE_RETENTION: {clusterv1.FeatureRetentionApprovals.Format(), decoding(approveRetention)},
	raftlogv1.Kind_KIND_UNDO_RETENTION:    {clusterv1.FeatureRetentionApprovals.Format(), decoding(undoRetention)},

	raftlogv1.Kind_KIND_RESTORE:       {clusterv1.FeatureBackups.Format(), decoding(restore)},
	raftlogv1.Kind_KIND_FORGET_BLOCKS: {clusterv1.FeatureForgetBlocks.Format(), decoding(removeBlocks)},
	raftlogv1.Kind_KIND_MARK:          {clusterv1.FeatureComparisons.Format(), mark},
	raftlogv1.Kind_KIND_FORGET_STRAYS: {clusterv1.FeatureStrayHandover.Format(), decoding(forgetStrays)},

	raftlogv1.Kind_KIND_ADD_TENANT_BLOCK:              {clusterv1.FeatureReplacedBlocks.Format(), addBlock},
	raftlogv1.Kind_KIND_DECIDE_REMEMBERING_COMPACTION: {clusterv1.FeatureReplacedBlocks.Format(), decideCompaction},
	raftlogv1.Kind_KIND_FORGET_REPLACED_BLOCKS:        {clusterv1.FeatureReplacedBlocks.Format(), decoding(removeBlocks)},
	raftlogv1.Kind_KIND_CONFIRM_DELETIONS:             {clusterv1.FeatureConfirmedDeletions.Format(), decoding(confirmDeletions)},

	// A group switches to the row layout of data format 9 when it first applies one of the following kinds of command. From then
	// on, commands of older kinds use that layout too.
	raftlogv1.Kind_KIND_DECIDE_BUNDLING_COMPACTION: {clusterv1.FeatureBundledTransfers.Format(), decideCompaction},
	raftlogv1.Kind_KIND_ACCEPT_UNINDEXED_TRANSFERS: {clusterv1.FeatureUnindexedBlocks.Format(), acceptTransfers},
	raftlogv1.Kind_KIND_INDEX_BLOCKS:               {clusterv1.FeatureUnindexedBlocks.Format(), decoding(indexBlocks)},

	raftlogv1.Kind_KIND_DELETE_SERVICE: {clusterv1.FeatureServiceDeletion.Format(), deleteService},
	raftlogv1.Kind_KIND_REWRITE_BLOCK:  {clusterv1.FeatureServiceDeletion.Format(), decoding(rewriteBlock)},

	raftlogv1.Kind_KIND_SWEEP_BLOCKS: {clusterv1.FeatureBlockExpiry.Format(), decoding(sweepRetention)},
	raftlogv1.Kind_KIND_MERGE_BLOCKS: {clusterv1.FeatureMerging.Format(), decoding(mergeBlocks)},

	raftlogv1.Kind_KIND_DECIDE_FILTERED_COMPACTION: {clusterv1.FeatureDeleteFilter.Format(), decideCompaction},
	raftlogv1.Kind_KIND_DELETE_FURTHER_SERVICE:     {clusterv1.FeatureFinishedDeletions.Format(), deleteService},

	raftlogv1.Kind_KIND_MERGE_COUNTED_BLOCKS: {clusterv1.FeatureLargeMerges.Format(), decoding(mergeBlocks)},
	raftlogv1.Kind_KIND_RETRY_FAILED:         {clusterv1.FeatureRetryAll.Format(), retryFailed},
	raftlogv1.Kind_KIND_PURGE_RETAINED:       {clusterv1.FeaturePurge.Format(), purgeRetained},
	raftlogv1.Kind_KIND_KEEP_SCAN:            {clusterv1.FeatureKeptScans.Format(), decoding(keepScan)},

	raftlogv1.Kind_KIND_SWEEP_ORPHANS:          {clusterv1.FeatureOrphanCollection.Format(), decoding(sweepRetention)},
	raftlogv1.Kind_KIND_UNDO_TENANT_RETENTION:  {clusterv1.FeatureTenantUndo.Format(), decoding(undoRetention)},
	raftlogv1.Kind_KIND_ACCEPT_PAGED_TRANSFERS: {clusterv1.FeatureLongQueues.Format(), acceptTransfers},

	raftlogv1.Kind_KIND_DELETE_SERVICE_WINDOW:     {clusterv1.FeatureDeletionWindows.Format(), deleteService},
	raftlogv1.Kind_KIND_IMPORT_EXPIRED_TOMBSTONES: {clusterv1.FeatureExpiredTombstones.Format(), decoding(importTombstones)},
	raftlogv1.Kind_KIND_DECIDE_LISTED_COMPACTION:  {clusterv1.FeatureExpiredTombstones.Format(), decideCompaction},
}

var directoryHandlers = map[raftlogv1.Kind]versionedHandler{
	raftlogv1.Kind_KIND_BOOTSTRAP_DIRECTORY: {first, decoding(bootstrapDirectory)},
	raftlogv1.Kind_KIND_CLAIM_LEADERSHIP:    {first, decoding(claimLeadership)},
	raftlogv1.Kind_KIND_CHANGE_DIRECTORY:    {first, changeDirectory},
	raftlogv1.Kind_KIND_ACTIVATE_FORMAT:     {first, changeDirectory},
	raftlogv1.Kind_KIND_MARK:                {clusterv1.FeatureComparisons.Format(), mark},
}

// update holds the state of one Update call. Helpers that only one command needs are next to that command's handler.
type update struct {
	tx       *kv.Tx
	handlers map[raftlogv1.Kind]versionedHandler
	// beforeFormat runs before rows of a data format that is new to the group are written; see Machine.BeforeFormat.
	beforeFormat func(uint32) error
	*groupState
	rules   // how to apply the current command
	index   *index.Writer
	heads   *heads.Writer
	cache   *index.GroupCache
	changes *changes
	// The field blocks decodes the blocks in commands. The decoder can reuse its memory for the next block, because the index keeps
	// nothing of a decoded block except its strings.
	blocks *metastorev1.BlockDecoder
	// tables holds the writers of the compaction tables. They are opened on first use; see openCompaction.
	tables *compaction
	// position is the index of the current command in its Raft entry.
	position int
	// tombstonesAdded counts the tombstones that deletions in the current command have created.
	tombstonesAdded int
	// indexed counts the unindexed blocks that the current command has moved into the index.
	indexed int
	// leaving holds the services of blocks that the current command has removed; see noteLeaving.
	leaving map[string][]uint32
	// The field mark is the request id of the MARK command after which Machine.AwaitMark wants to see the state, in order to compare
	// replicas. The field marked becomes true when that command is applied.
	mark   []byte
	marked bool
}

func (m *Machine) newUpdate(tx *kv.Tx, known *groupState) *update {
	u := &update{
		tx: tx, handlers: m.handlers, beforeFormat: m.beforeFormat, mark: m.awaited.mark,
		groupState: known, index: index.NewWriter(tx, m.memory.index), cache: m.memory.index, blocks: m.memory.blocks,
		heads: heads.NewWriter(tx), changes: &m.memory.changes,
	}
	u.index.Hide(u.deleted.Hidden())
	return u
}

// entry applies one Raft entry and returns its encoded results.
func (u *update) entry(raw sm.Entry) ([]byte, error) {
	if raw.Index <= u.header.applied {
		return nil, fmt.Errorf("the entry was already applied: the store's applied index is %d", u.header.applied)
	}
	entry, err := raftlogv1.DecodeEntry(raw.Cmd)
	if err != nil {
		return nil, fmt.Errorf("malformed entry: %w", err)
	}
	u.header.applied = raw.Index
	u.header.logTime = max(u.header.logTime, int64(entry.GetProposedAt()))
	results := &raftlogv1.Results{Results: make([]*raftlogv1.Result, len(entry.GetCommands()))}
	for i, command := range entry.GetCommands() {
		u.position, u.tombstonesAdded, u.indexed = i, 0, 0
		result, err := u.command(entry, command)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", command.GetKind(), err)
		}
		results.Results[i] = result
	}
	return results.MarshalVT()
}

func (u *update) command(entry *raftlogv1.Entry, command *raftlogv1.Command) (*raftlogv1.Result, error) {
	known, ok := u.handlers[command.GetKind()]
	if !ok {
		// Skipping an unknown command would let replicas of different releases diverge.
		return nil, fmt.Errorf("unknown kind of command: upgrade this node to a release that supports it")
	}
	if refusal, err := u.tooNew(known.format); refusal != nil || err != nil {
		return refusal, err
	}
	if epoch := entry.GetLeaderEpoch(); epoch != 0 && epoch != u.header.leaderEpoch {
		return &raftlogv1.Result{
			Status:      raftlogv1.Result_STATUS_STALE_LEADER,
			Message:     fmt.Sprintf("stale leader: the command was proposed in leader epoch %d, but the current epoch is %d", epoch, u.header.leaderEpoch),
			LeaderEpoch: u.header.leaderEpoch,
		}, nil
	}
	if refusal := u.refuseDuringRestore(command.GetKind()); refusal != nil {
		return refusal, nil
	}
	if err := u.enter(known.format); err != nil {
		return nil, err
	}
	u.rules = rulesOf(command.GetKind(), &u.header)
	u.leaving = nil
	u.blocks.Seal = u.usesHeads()
	defer u.blocks.Release()
	return known.handle(u, command)
}

// enter must be called before rows of the given data format are written. If the format is new to the group, enter runs the
// beforeFormat callback and records the format in the header.
func (u *update) enter(format uint32) error {
	if format <= max(u.header.format, first) {
		return nil
	}
	if u.beforeFormat != nil {
		if err := u.beforeFormat(format); err != nil {
			return err
		}
	}
	u.header.format = format
	return nil
}

// tooNew refuses a command whose data format is not active yet. Only the directory knows the active format, so data groups rely
// on the proposer to check it.
func (u *update) tooNew(format uint32) (*raftlogv1.Result, error) {
	if format <= first || u.header.groupID != clusterv1.DirectoryGroup {
		return nil, nil
	}
	cluster, err := directory.Cluster(u.tx)
	if err != nil {
		return nil, err
	}
	if active := cluster.FormatOrFirst(); format > active {
		return results.Conflict("the command needs data format %d, but the cluster uses %d: activate format %d first", format, active, format), nil
	}
	return nil, nil
}

// finish writes the buffered changes and the header, after the last entry.
func (u *update) finish() error {
	if err := u.flush(); err != nil {
		return err
	}
	return u.header.store(u.tx)
}

// flush writes the changes that the table writers have buffered.
func (u *update) flush() error {
	if err := errors.Join(u.index.Flush(), u.heads.Flush()); err != nil {
		return err
	}
	if u.tables != nil {
		if err := u.tables.queue.Flush(); err != nil {
			return err
		}
		if u.tables.outbox != nil {
			return errors.Join(u.tables.outbox.Flush(), u.tables.jobs.Flush())
		}
	}
	return nil
}

// owns returns a refusal unless the group owns, and may write to, the part of the hash space that a command names.
func (u *update) owns(ref *clusterv1.RangeRef) *raftlogv1.Result {
	if refusal := checkOwnership(&u.header, u.ranges, u.moves, ref, false); refusal != nil {
		return &raftlogv1.Result{Status: raftlogv1.Result_STATUS_ROUTE, Message: refusal.GetReason().String(), Route: refusal}
	}
	return nil
}

// checkOwnership checks that the group owns a part of the hash space. Commands and reads both use it.
func checkOwnership(h *header, table ranges.Table, under []*raftlogv1.Move, ref *clusterv1.RangeRef, reads bool) *clusterv1.RouteError {
	if h.groupID == 0 {
		return &clusterv1.RouteError{Reason: clusterv1.RouteError_REASON_NOT_READY}
	}
	refusal := moves.Route(h.groupID, under, ref, table.Check(ref), reads)
	if refusal != nil {
		refusal.GroupId = h.groupID
	}
	return refusal
}

// compaction holds the writers of the tables that compaction changes.
type compaction struct {
	queue      *queue.Writer
	tombstones *tombstones.Writer
	replaced   replaced.Writer
	// The fields jobs and outbox stay nil while the current Update call has done nothing but add blocks; see openWaiting.
	jobs   *jobs.Writer
	outbox *outbox.Writer
}

func (u *update) openCompaction() (*compaction, error) {
	c, err := u.openWaiting()
	if err != nil || c.outbox != nil {
		return c, err
	}
	if c.jobs, err = jobs.NewWriter(u.tx); err != nil {
		return nil, err
	}
	c.outbox, err = outbox.NewWriter(u.tx)
	c.outbox.Use(u.knownIssued)
	return c, err
}

// openWaiting opens only the tables that are needed to add a block, because most updates only add blocks. As an exception, the
// first call after the group state was loaded opens all tables, so that missing tables are created.
func (u *update) openWaiting() (*compaction, error) {
	if u.tables != nil {
		return u.tables, nil
	}
	c := &compaction{replaced: replaced.NewWriter(u.tx, u.knownReplaced)}
	var err error
	if c.queue, err = queue.NewWriter(u.tx, u.knownQueue); err != nil {
		return nil, err
	}
	if c.tombstones, err = tombstones.NewWriter(u.tx, u.knownTombstones); err != nil {
		return nil, err
	}
	u.tables = c
	if u.made {
		return c, nil
	}
	u.made = true
	return u.openCompaction()
}
