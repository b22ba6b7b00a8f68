package clusterv1

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
)

// These are the limits of the settings for backups and replica comparisons.
const (
	MinPeriod, MaxPeriod = time.Second, 366 * 24 * time.Hour
	MaxBackupsKept       = 10_000
	maxPlace             = 1 << 10
)

// BackupEveryOrDefault returns the time between scheduled backups.
func (s *Settings) BackupEveryOrDefault() time.Duration {
	return cmp.Or(time.Duration(s.GetBackupEvery()), time.Hour)
}

// BackupKeepOrDefault returns how many scheduled backups are kept.
func (s *Settings) BackupKeepOrDefault() uint32 { return cmp.Or(s.GetBackupKeep(), 48) }

// CompareEveryOrDefault returns the interval between comparisons of a group's replicas. For the setting "never" it returns the maximum
// duration.
func (s *Settings) CompareEveryOrDefault() time.Duration {
	if s.GetCompareEvery() < 0 {
		return math.MaxInt64
	}
	return cmp.Or(time.Duration(s.GetCompareEvery()), 24*time.Hour)
}

// Check validates the settings that were added after the first release, for a cluster with the given data format.
func (s *Settings) Check(format uint32) error {
	if err := cmp.Or(s.CheckRebalancing(format), s.checkJobSize(format)); err != nil {
		return err
	}
	if s.GetMerging() && !FeatureMerging.In(format) {
		return NeedsFormat("merging", FeatureMerging.Format(), format)
	}
	if err := s.checkMergeBound(format); err != nil {
		return err
	}
	if s.GetShardServices() != 0 && !FeatureFewerObjects.In(format) {
		return NeedsFormat("shard-services", FeatureFewerObjects.Format(), format)
	}
	if s.GetFewerObjects() && !FeatureFewerObjects.In(format) {
		return NeedsFormat("fewer-objects", FeatureFewerObjects.Format(), format)
	}
	if s.GetPartialQueries() && !FeaturePartialQueries.In(format) {
		return NeedsFormat("partial-queries", FeaturePartialQueries.Format(), format)
	}
	if s.GetStreamGroups() > 0 && !FeatureChosenStreamGroups.In(format) {
		return NeedsFormat("stream-groups", FeatureChosenStreamGroups.Format(), format)
	}
	outside := func(d time.Duration) bool { return d < MinPeriod || d > MaxPeriod }
	switch {
	case s.GetBackupTo() == "" && s.GetBackupEvery() == 0 && s.GetBackupKeep() == 0 && s.GetCompareEvery() == 0:
		return nil
	case len(s.GetBackupTo()) > maxPlace:
		return fmt.Errorf("backup-to has %d bytes: want %d at most", len(s.GetBackupTo()), maxPlace)
	case outside(s.BackupEveryOrDefault()):
		return fmt.Errorf("backup-every is %s: want %s to a year", s.BackupEveryOrDefault(), MinPeriod)
	case s.GetCompareEvery() > 0 && outside(s.CompareEveryOrDefault()):
		return fmt.Errorf("compare-every is %s: want %s to a year, or never", s.CompareEveryOrDefault(), MinPeriod)
	case s.GetBackupKeep() > MaxBackupsKept:
		return fmt.Errorf("backup-keep is %d: want 1 to %d", s.GetBackupKeep(), MaxBackupsKept)
	}
	return NeedsFormat("a schedule of backups or comparisons", FeatureBackups.Format(), format)
}

// NeedsFormat returns an error if the active data format is older than the needed one. The first argument names the feature in the
// error.
func NeedsFormat(what string, needed, active uint32) error {
	if active < needed {
		return fmt.Errorf("%s needs data format %d, but the cluster uses %d: once all nodes run this release, run: skerry upgrade finalize",
			what, needed, active)
	}
	return nil
}

// Loading reports whether groups are being loaded from a backup.
func (r *Restoration) Loading() bool { return r.GetState() == Restoration_STATE_LOADING }

// Open reports whether a restore is unfinished. A restore finishes when the index has caught up with the bucket.
func (r *Restoration) Open() bool { return r.Loading() || r.GetState() == Restoration_STATE_LOADED }

// MayBeCopy reports whether this cluster was restored from the backup of another cluster, and that other cluster may still be running.
// The other cluster is assumed to be running until this cluster has superseded it, or until this cluster's index has caught up with
// the bucket. An outdated cluster may be a copy of another one's disks.
func (c *Cluster) MayBeCopy() bool {
	r := c.GetRestoration()
	ofOther := r.GetClusterId() != c.GetClusterId() && !c.Supersedes(r.GetClusterId())
	return r.Open() && (ofOther || r.GetOutdated())
}

// Newest returns the last marker, or nil.
func (m *Markers) Newest() *Marker {
	if all := m.GetMarkers(); len(all) > 0 {
		return all[len(all)-1]
	}
	return nil
}

// Include reports whether a marker is one of these, or older than all of them.
func (m *Markers) Include(marker *Marker) bool {
	all := m.GetMarkers()
	if len(all) > 0 && marker.GetNumber() < all[0].GetNumber() {
		return true
	}
	return slices.ContainsFunc(all, func(own *Marker) bool { return own.GetId() == marker.GetId() })
}

// Differing returns the differences that the last comparison of the group's replicas found. It omits replicas that have left the group.
func (g *Group) Differing() []*Difference {
	return slices.DeleteFunc(slices.Clone(g.GetComparison().GetDifferences()), func(d *Difference) bool { return g.Replica(d.GetReplicaId()) == nil })
}

// Repairs reports whether the replicas that this comparison found to differ will be replaced automatically. That requires that a
// majority of the replicas agree with each other. There is no repair if the previous comparison already caused a replacement, because
// that replacement has evidently not removed the difference.
func (c *Comparison) Repairs() bool { return c.GetMajority() && len(c.GetReplaced()) == 0 }

// DescribeDifferences formats the nodes and tables that differ, for messages.
func DescribeDifferences(all []*Difference) string {
	var texts []string
	for _, d := range all {
		texts = append(texts, fmt.Sprintf("node %s in table %s", d.GetNodeId(), strings.Join(d.GetTables(), ", ")))
	}
	return strings.Join(texts, "; ")
}
