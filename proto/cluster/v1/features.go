package clusterv1

// Feature is a behaviour that older releases do not support, so a cluster enables it only once a certain data format is active. The
// value of a Feature is the number of that data format.
type Feature uint32

// This table assigns every feature to its data format. The state machine's behaviour depends on it, so a released row must never change.
const (
	// FeatureNamedCalls: calls between processes carry the ids of the intended cluster and node.
	FeatureNamedCalls Feature = SecondFormat
	// FeatureAddressReuse: a node may register at the address that another node had.
	FeatureAddressReuse Feature = SecondFormat
	// FeatureActivationCommand: a data format is activated by a dedicated Raft command. A replica that still runs the first release
	// stops when it reaches that command.
	FeatureActivationCommand Feature = SecondFormat
	// FeatureTakeOver: the directory records when the cluster took over its bucket.
	FeatureTakeOver Feature = SecondFormat
	// FeatureRetentionApprovals: retention waits for an approval before a large removal, and removals can be undone.
	FeatureRetentionApprovals Feature = SecondFormat
	// FeatureRemoveBlocks: an operator can remove blocks, with their objects.
	FeatureRemoveBlocks Feature = SecondFormat
	// FeatureYieldingTombstones: an imported tombstone does not delete the object of a block that arrives later, such as one that is being transferred.
	FeatureYieldingTombstones Feature = SecondFormat

	// FeaturePackedTransfers: a compacted block that waits for its transfer to a tenant's group is stored inside the transfer record,
	// instead of in the index of the stream's group.
	FeaturePackedTransfers Feature = ThirdFormat

	// FeatureMoves: ranges move between groups, and groups can be removed.
	FeatureMoves Feature = FourthFormat

	// FeatureRebalancing: the directory stores a plan for balancing the groups.
	FeatureRebalancing Feature = FifthFormat
	// FeatureFollowingCopies: a range move sends new changes to the target group while the initial copy is still running, instead of
	// only afterwards.
	FeatureFollowingCopies Feature = FifthFormat

	// FeatureBackups: backups are scheduled and recorded, and groups are restored from them.
	FeatureBackups Feature = SixthFormat
	// FeatureComparisons: the replicas of a group are compared.
	FeatureComparisons Feature = SixthFormat
	// FeatureForgetBlocks: blocks can be removed from the index without deleting their objects.
	FeatureForgetBlocks Feature = SixthFormat
	// FeatureStrayHandover: if a group holds a tombstone that lies outside its own ranges, it forwards the tombstone to the owning group.
	FeatureStrayHandover Feature = SixthFormat

	// FeatureJournal: the Raft log writes new entries to append-only journal files first.
	FeatureJournal Feature = SeventhFormat

	// FeatureSuccession: a cluster records the ids of the clusters that it supersedes.
	FeatureSuccession Feature = EighthFormat
	// FeatureReplacedBlocks: groups remember the ids of compacted blocks for a day.
	FeatureReplacedBlocks Feature = EighthFormat
	// FeatureConfirmedDeletions: leaders check that the objects of a deleted tenant are gone.
	FeatureConfirmedDeletions Feature = EighthFormat
	// FeatureStandingApprovals: once an operator has approved a retention period, the approval holds for as long as that period is in
	// use.
	FeatureStandingApprovals Feature = EighthFormat

	// FeatureUnindexedBlocks: a tenant's group does not index the level-1 blocks that are transferred to it. It only lists them, in
	// one row for each tenant and shard.
	FeatureUnindexedBlocks Feature = NinthFormat
	// FeatureBundledTransfers: the transfers that result from one compaction job are stored together in the stream's outbox.
	FeatureBundledTransfers Feature = NinthFormat
	// FeatureJobSize: the size of the compaction jobs that merge segments is a cluster setting.
	FeatureJobSize Feature = NinthFormat

	// FeaturePauseDuringRestore: until a restore has finished, an operator can change whether compaction stays paused after it.
	FeaturePauseDuringRestore Feature = TenthFormat
	// FeatureServiceDeletion: one service of a tenant can be deleted, and jobs rewrite the blocks that hold it.
	FeatureServiceDeletion Feature = TenthFormat

	// FeatureBlockExpiry: retention removes blocks one by one where a block with a far later date keeps a partition.
	FeatureBlockExpiry Feature = EleventhFormat
	// FeatureIsolation: a group can be reserved for one tenant.
	FeatureIsolation Feature = EleventhFormat
	// FeatureMerging: jobs merge small finished blocks.
	FeatureMerging Feature = EleventhFormat
	// FeatureDeleteFilter: rewrites name the services to leave out, and their results may keep the level of the source.
	FeatureDeleteFilter Feature = EleventhFormat
	// FeatureFinishedDeletions: tombstones list their services, and a tenant may have more than 1,000 deleted ones.
	FeatureFinishedDeletions Feature = EleventhFormat

	// FeaturePartialQueries: a cluster setting lets queries leave out a stream group that has lost its majority.
	FeaturePartialQueries Feature = TwelfthFormat
	// FeatureChosenStreamGroups: a cluster setting keeps the number of stream groups that an operator has chosen.
	FeatureChosenStreamGroups Feature = TwelfthFormat
	// FeatureMarkers: the directory keeps the markers by which a cluster notices that it is behind its bucket.
	FeatureMarkers Feature = TwelfthFormat
	// FeatureLargeMerges: the bound of merging is a cluster setting, and groups count its savings for each tenant.
	FeatureLargeMerges Feature = TwelfthFormat
	// FeatureRetryAll: one command ends the backoff of all failed compaction work.
	FeatureRetryAll Feature = TwelfthFormat
	// FeaturePurge: an operator can end the day for which the objects of a tenant's expired blocks are kept.
	FeaturePurge Feature = TwelfthFormat
	// FeatureKeptScans: a group stores what its leader has found in the search for merges.
	FeatureKeptScans Feature = TwelfthFormat

	// FeatureOrphanCollection: each partition that retention removes gets a tombstone in the end, even if its blocks were
	// removed by name, or if a late block has cancelled its first tombstone.
	FeatureOrphanCollection Feature = ThirteenthFormat
	// FeatureTenantUndo: an undo of retention can be limited to one tenant.
	FeatureTenantUndo Feature = ThirteenthFormat
	// FeatureLongQueues: blocks of level 1 stay outside the index during a backlog too.
	FeatureLongQueues Feature = ThirteenthFormat

	// FeatureFewerObjects: a cluster setting limits the shards of tenants, and enlarges the jobs of segments.
	FeatureFewerObjects Feature = FourteenthFormat

	// FeatureDeletionWindows: the deletion of a service can be limited to a time window.
	FeatureDeletionWindows Feature = FifteenthFormat
	// FeatureExpiredTombstones: an imported tombstone can be one of retention, which an undo can withdraw, and compaction
	// does not bring back the expired datasets of a segment.
	FeatureExpiredTombstones Feature = FifteenthFormat
)

// Format returns the first data format that has the feature.
func (f Feature) Format() uint32 { return uint32(f) }

// In reports whether a data format has the feature.
func (f Feature) In(format uint32) bool { return format >= f.Format() }

// Supports reports whether the cluster's active data format has the feature. A nil cluster has the first format.
func (c *Cluster) Supports(f Feature) bool { return f.In(c.FormatOrFirst()) }
