package settingtable

import (
	"math"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// unset stands for a cluster that stores no settings.
var unset *clusterv1.Settings

// All lists the settings. Settings.Check must agree with their bounds and features, which a test checks.
var All = []Setting{
	{
		Name: "replication-factor", Kind: OddNumber,
		Min: 1, Max: clusterv1.MaxReplicas, Zero: int64(unset.ReplicationFactorOrDefault()),
		Meaning: "voters of each data group, if there are enough nodes; must be odd",
	},
	{
		Name: "directory-replicas", Kind: OddNumber,
		Min: 1, Max: clusterv1.MaxReplicas, Zero: int64(unset.DirectoryReplicasOrDefault()),
		Meaning: "voters of the directory group, if there are enough nodes; must be odd",
	},
	{
		Name: "repair-after", Kind: Duration,
		Min: int64(10 * time.Second), Max: math.MaxInt64, Word: "never", WordValue: -1, Zero: int64(unset.RepairAfterOrDefault()),
		Meaning: "time without heartbeats after which a node's replicas are recreated elsewhere; or never",
	},
	{
		Name: "leader-balance", Kind: Switch, Inverted: true, Default: 1,
		Meaning: "on: leaders are spread over the nodes; off: they are moved only to drain a node",
	},
	{
		Name: "rebalance", Kind: Mode, Feature: clusterv1.FeatureRebalancing,
		Meaning: "if groups are uneven: auto moves ranges, advise only adds a doctor finding, off does nothing",
	},
	{
		Name: "rebalance-after", Kind: Duration, Feature: clusterv1.FeatureRebalancing,
		Min: int64(clusterv1.MinRebalanceAfter), Max: int64(clusterv1.MaxRebalanceAfter), Zero: int64(unset.RebalanceAfterOrDefault()),
		Meaning: "how long groups must be uneven before rebalance=auto or advise acts; load is averaged over a fifth of this time",
	},
	{
		Name: "rebalance-rate", Kind: Rate, Feature: clusterv1.FeatureRebalancing,
		Min: clusterv1.MinRebalanceRate, Max: math.MaxInt64, Zero: int64(unset.RebalanceRateOrDefault()),
		Meaning: "maximum bytes per second that a rebalance copies",
	},
	{
		Name: "rebalance-moves", Kind: Number, Feature: clusterv1.FeatureRebalancing,
		Min: 1, Max: clusterv1.MaxMovesAtOnce, Zero: int64(unset.RebalanceMovesOrDefault()),
		Meaning: "ranges that a rebalance moves at a time",
	},
	{
		Name: "group-adds", Kind: Number, Feature: clusterv1.FeatureRebalancing,
		Min: 1, Max: 1_000_000, Word: "auto",
		Meaning: "write and compaction capacity of a group, in narrow segments per second; auto: measured from CPU use",
	},
	{
		Name: "stream-groups", Kind: Number, Feature: clusterv1.FeatureChosenStreamGroups,
		Min: 1, Max: 4096, Word: "auto",
		Meaning: "number of stream groups, also set by -streams.groups; auto: as few as the writes need",
	},
	{
		Name: "backup-to", Kind: Place, Feature: clusterv1.FeatureBackups, Word: "off",
		Meaning: "backup location: s3://BUCKET/PREFIX, a directory shared by all nodes, or off",
	},
	{
		Name: "backup-every", Kind: Duration, Feature: clusterv1.FeatureBackups,
		Min: int64(clusterv1.MinPeriod), Max: int64(clusterv1.MaxPeriod), Zero: int64(unset.BackupEveryOrDefault()),
		Meaning: "time between scheduled backups",
	},
	{
		Name: "backup-keep", Kind: Number, Feature: clusterv1.FeatureBackups,
		Min: 1, Max: clusterv1.MaxBackupsKept, Zero: int64(unset.BackupKeepOrDefault()),
		Meaning: "number of scheduled backups to keep",
	},
	{
		Name: "compare-every", Kind: Duration, Feature: clusterv1.FeatureComparisons,
		Min: int64(clusterv1.MinPeriod), Max: int64(clusterv1.MaxPeriod), Word: "never", WordValue: -1,
		Zero:    int64(unset.CompareEveryOrDefault()),
		Meaning: "time between comparisons of a group's replicas; or never",
	},
	{
		Name: "job-segments", Kind: Number, Feature: clusterv1.FeatureJobSize,
		Min: clusterv1.MinJobSegments, Max: clusterv1.MaxJobSegments, Word: "auto",
		Meaning: "segments in one compaction job; auto means 20, or up to 240 with fewer-objects",
	},
	{
		Name: "job-bytes", Kind: Size, Feature: clusterv1.FeatureJobSize,
		Min: clusterv1.MinJobBytes, Max: math.MaxInt64, Word: "auto",
		Meaning: "size limit of the sources of one compaction job; auto means 4GiB, but for segments none, or 512MiB if job-segments is above 20",
	},
	{
		Name: "merging", Kind: Switch, Feature: clusterv1.FeatureMerging,
		Meaning: "on: small finished blocks are merged, which speeds up long queries; lists of labels then cover up to six hours",
	},
	{
		Name: "merge-dataset-bytes", Kind: Size, Feature: clusterv1.FeatureLargeMerges,
		Min: clusterv1.MinMergeDatasetBytes, Max: clusterv1.MaxMergeDatasetBytes,
		Default: clusterv1.DefaultMergeDatasetBytes, Zero: int64(unset.MergeDatasetBound()),
		Meaning: "size limit per service when merging blocks older than four hours; an upgrade may leave it at 1MiB",
	},
	{
		Name: "partial-queries", Kind: Switch, Feature: clusterv1.FeaturePartialQueries,
		Meaning: "on: queries exclude a stream group without quorum instead of failing",
	},
	{
		Name: "fewer-objects", Kind: Switch, Feature: clusterv1.FeatureFewerObjects, Default: 1,
		Meaning: "on: fewer shards and larger jobs save bucket requests; off after an import",
	},
	{
		Name: "shard-services", Kind: Number, Feature: clusterv1.FeatureFewerObjects,
		Min: 1, Max: 100_000, Zero: clusterv1.DefaultShardServices,
		Meaning: "services of a tenant that fewer-objects puts on one shard; more slow down queries across services",
	},
}
