package clusterv1

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
)

// Bounds of the settings of backups and comparisons.
const (
	MinPeriod, MaxPeriod = time.Second, 366 * 24 * time.Hour
	MaxBackupsKept       = 10_000
	maxPlace             = 1 << 10
)

// BackupEveryOrDefault returns the time between scheduled backups.
func (s *Settings) BackupEveryOrDefault() time.Duration {
	return cmp.Or(time.Duration(s.GetBackupEvery()), time.Hour)
}

// BackupKeepOrDefault returns how many scheduled backups stay.
func (s *Settings) BackupKeepOrDefault() uint32 { return cmp.Or(s.GetBackupKeep(), 48) }

// CompareEveryOrDefault returns the time between comparisons of a group's replicas: never is the longest duration.
func (s *Settings) CompareEveryOrDefault() time.Duration {
	if s.GetCompareEvery() < 0 {
		return math.MaxInt64
	}
	return cmp.Or(time.Duration(s.GetCompareEvery()), 24*time.Hour)
}

// Check says what is wrong with the settings that came after the first release, in a cluster of a data format.
func (s *Settings) Check(format uint32) error {
	if err := cmp.Or(s.CheckRebalancing(format), s.checkJobSize(format)); err != nil {
		return err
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

// NeedsFormat says why something cannot be done in a cluster of a data format; nil if it can.
func NeedsFormat(what string, needed, active uint32) error {
	if active < needed {
		return fmt.Errorf("%s takes data format %d, the cluster uses %d: once all nodes run this release, run: skerry upgrade finalize", what, needed, active)
	}
	return nil
}

// Loading tells whether groups are being filled from a backup.
func (r *Restoration) Loading() bool { return r.GetState() == Restoration_STATE_LOADING }

// Open tells whether there is a restoration, and the index has not caught up with the bucket.
func (r *Restoration) Open() bool { return r.Loading() || r.GetState() == Restoration_STATE_LOADED }

// MayBeCopy reports whether the cluster was restored from another one that may still be in use: it has neither
// superseded that one, nor caught up with the bucket.
func (c *Cluster) MayBeCopy() bool {
	r := c.GetRestoration()
	return r.Open() && r.GetClusterId() != c.GetClusterId() && !c.Supersedes(r.GetClusterId())
}

// Differing returns what the last comparison found of replicas that the group still has.
func (g *Group) Differing() []*Difference {
	return slices.DeleteFunc(slices.Clone(g.GetComparison().GetDifferences()), func(d *Difference) bool { return g.Replica(d.GetReplicaId()) == nil })
}

// Repairs tells whether replicas that differ are replaced. They are not if that has just been done in vain.
func (c *Comparison) Repairs() bool { return c.GetMajority() && len(c.GetReplaced()) == 0 }

// DescribeDifferences names nodes and tables, for people.
func DescribeDifferences(all []*Difference) string {
	var texts []string
	for _, d := range all {
		texts = append(texts, fmt.Sprintf("node %s in table %s", d.GetNodeId(), strings.Join(d.GetTables(), ", ")))
	}
	return strings.Join(texts, "; ")
}
