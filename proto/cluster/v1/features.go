package clusterv1

// Feature is something that a cluster does only from a certain data format on, because older releases would not understand it.
// Its value is that data format.
type Feature uint32

// This table assigns every feature to its data format. Apply rules depend on it, so a released row never changes.
const (
	// FeatureNamedCalls: calls between processes name the cluster and the node that they are meant for.
	FeatureNamedCalls Feature = SecondFormat
	// FeatureAddressReuse: a node may register at the address that another node had.
	FeatureAddressReuse Feature = SecondFormat
	// FeatureActivationCommand: a data format is activated by a kind of command at which the first release stops.
	FeatureActivationCommand Feature = SecondFormat
	// FeatureTakeOver: the directory records when the cluster took over its bucket.
	FeatureTakeOver Feature = SecondFormat
	// FeatureRetentionApprovals: retention waits for an approval before a large removal, and removals can be undone.
	FeatureRetentionApprovals Feature = SecondFormat
	// FeatureRemoveBlocks: an operator can remove blocks, with their objects.
	FeatureRemoveBlocks Feature = SecondFormat
	// FeatureYieldingTombstones: an imported tombstone yields to blocks that are being transferred.
	FeatureYieldingTombstones Feature = SecondFormat

	// FeaturePackedTransfers: compacted blocks wait inside their transfers, and not in the stream's index.
	FeaturePackedTransfers Feature = ThirdFormat

	// FeatureMoves: ranges move between groups, and groups can be removed.
	FeatureMoves Feature = FourthFormat

	// FeatureRebalancing: the directory keeps a plan that evens out the groups.
	FeatureRebalancing Feature = FifthFormat
	// FeatureFollowingCopies: a move sends changes while it still copies rows, and not only afterwards.
	FeatureFollowingCopies Feature = FifthFormat

	// FeatureBackups: backups are scheduled and recorded, and groups are restored from them.
	FeatureBackups Feature = SixthFormat
	// FeatureComparisons: the replicas of a group are compared.
	FeatureComparisons Feature = SixthFormat
	// FeatureForgetBlocks: blocks can be removed from the index without their objects.
	FeatureForgetBlocks Feature = SixthFormat
	// FeatureStrayHandover: a group hands tombstones outside of its ranges to their owners.
	FeatureStrayHandover Feature = SixthFormat

	// FeatureJournal: the Raft log has a journal.
	FeatureJournal Feature = SeventhFormat

	// FeatureSuccession: a cluster names the clusters that it supersedes.
	FeatureSuccession Feature = EighthFormat
	// FeatureReplacedBlocks: groups remember the ids of compacted blocks for a day.
	FeatureReplacedBlocks Feature = EighthFormat
	// FeatureConfirmedDeletions: leaders check that the objects of a deleted tenant are gone.
	FeatureConfirmedDeletions Feature = EighthFormat
	// FeatureStandingApprovals: an approved retention period stays approved for as long as it is in use.
	FeatureStandingApprovals Feature = EighthFormat

	// FeatureUnindexedBlocks: accepted blocks of level 1 are listed in one row for each tenant and shard, and are not indexed.
	FeatureUnindexedBlocks Feature = NinthFormat
	// FeatureBundledTransfers: an outbox stores the transfers of a job together.
	FeatureBundledTransfers Feature = NinthFormat
	// FeatureJobSize: the size of compaction jobs of segments is a setting of the cluster.
	FeatureJobSize Feature = NinthFormat
)

// Format returns the first data format that has the feature.
func (f Feature) Format() uint32 { return uint32(f) }

// In reports whether a data format has the feature.
func (f Feature) In(format uint32) bool { return format >= f.Format() }

// Supports reports whether the cluster's active data format has the feature. A nil cluster has the first format.
func (c *Cluster) Supports(f Feature) bool { return f.In(c.FormatOrFirst()) }
