package statemachine

import (
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// rules tell a handler that serves several kinds of command, or several data formats, how to apply the current command.
type rules struct {
	packs         bool // blocks made from segments are stored inside their transfers, and not in the index
	bundles       bool // the outbox stores the transfers of one job together, in at most 16 rows
	remembers     bool // the command records the ids of compacted blocks, so that they stay known after their tombstones are gone
	yields        bool // an imported tombstone spares the object of a block that arrives later
	awaitsUndo    bool // an imported tombstone waits for a day, like one of a sweep
	keepsObjects  bool // removed blocks get no tombstones
	expiresBlocks bool // a sweep may remove single blocks
	takesOrphans  bool // a partition whose blocks a sweep removes by name gets a tombstone too
	filters       bool // the result of a filtered job may have the level of its source
	onlyListed    bool // a job of old segments has results only for the tenants that the index lists in them
	windows       bool // the deletion of a service may have a window
}

// variants lists the rules of the command kinds that share a handler. Old logs must give the same results, so released rules never change.
var variants = map[raftlogv1.Kind]struct {
	rules rules
	next  raftlogv1.Kind // the kind that replaces this one in a later data format, with the same payload
}{
	raftlogv1.Kind_KIND_DECIDE_COMPACTION:             {next: raftlogv1.Kind_KIND_DECIDE_PACKED_COMPACTION},
	raftlogv1.Kind_KIND_DECIDE_PACKED_COMPACTION:      {rules{packs: true}, raftlogv1.Kind_KIND_DECIDE_REMEMBERING_COMPACTION},
	raftlogv1.Kind_KIND_DECIDE_REMEMBERING_COMPACTION: {rules{packs: true, remembers: true}, raftlogv1.Kind_KIND_DECIDE_BUNDLING_COMPACTION},
	raftlogv1.Kind_KIND_DECIDE_BUNDLING_COMPACTION:    {rules{packs: true, remembers: true}, raftlogv1.Kind_KIND_DECIDE_FILTERED_COMPACTION},
	raftlogv1.Kind_KIND_DECIDE_FILTERED_COMPACTION:    {rules{packs: true, remembers: true, filters: true}, raftlogv1.Kind_KIND_DECIDE_LISTED_COMPACTION},
	raftlogv1.Kind_KIND_DECIDE_LISTED_COMPACTION:      {rules: rules{packs: true, remembers: true, filters: true, onlyListed: true}},
	raftlogv1.Kind_KIND_DELETE_SERVICE:                {next: raftlogv1.Kind_KIND_DELETE_FURTHER_SERVICE},
	raftlogv1.Kind_KIND_DELETE_FURTHER_SERVICE:        {next: raftlogv1.Kind_KIND_DELETE_SERVICE_WINDOW},
	raftlogv1.Kind_KIND_DELETE_SERVICE_WINDOW:         {rules: rules{windows: true}},
	raftlogv1.Kind_KIND_ACCEPT_TRANSFERS:              {next: raftlogv1.Kind_KIND_ACCEPT_UNINDEXED_TRANSFERS},
	raftlogv1.Kind_KIND_ACCEPT_UNINDEXED_TRANSFERS:    {next: raftlogv1.Kind_KIND_ACCEPT_PAGED_TRANSFERS},
	raftlogv1.Kind_KIND_IMPORT_TOMBSTONES:             {next: raftlogv1.Kind_KIND_IMPORT_YIELDING_TOMBSTONES},
	raftlogv1.Kind_KIND_IMPORT_YIELDING_TOMBSTONES:    {rules: rules{yields: true}},
	raftlogv1.Kind_KIND_IMPORT_EXPIRED_TOMBSTONES:     {rules: rules{yields: true, awaitsUndo: true}},
	raftlogv1.Kind_KIND_ADD_TENANT_BLOCK:              {rules: rules{remembers: true}},
	raftlogv1.Kind_KIND_FORGET_BLOCKS:                 {rules: rules{keepsObjects: true}},
	raftlogv1.Kind_KIND_FORGET_REPLACED_BLOCKS:        {rules: rules{keepsObjects: true, remembers: true}},
	raftlogv1.Kind_KIND_MERGE_BLOCKS:                  {next: raftlogv1.Kind_KIND_MERGE_COUNTED_BLOCKS},
	raftlogv1.Kind_KIND_SWEEP_RETENTION:               {next: raftlogv1.Kind_KIND_SWEEP_BLOCKS},
	raftlogv1.Kind_KIND_SWEEP_BLOCKS:                  {rules{expiresBlocks: true}, raftlogv1.Kind_KIND_SWEEP_ORPHANS},
	raftlogv1.Kind_KIND_SWEEP_ORPHANS:                 {rules: rules{expiresBlocks: true, takesOrphans: true}},
}

// rulesOf returns the rules of a command. Once a group has reached data format 9, commands of older kinds use that format's outbox layout too.
func rulesOf(kind raftlogv1.Kind, h *header) rules {
	r := variants[kind].rules
	r.bundles = clusterv1.FeatureBundledTransfers.In(h.format)
	r.packs = r.packs || r.bundles
	return r
}

// KindIn returns the kind of command to propose in a data format: the newest variant of the given kind that the format supports.
func KindIn(format uint32, kind raftlogv1.Kind) raftlogv1.Kind {
	if next := variants[kind].next; next != raftlogv1.Kind_KIND_UNSPECIFIED && dataHandlers[next].format <= format {
		return KindIn(format, next)
	}
	return kind
}
