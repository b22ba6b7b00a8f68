package settingtable

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

func TestChanges(t *testing.T) {
	all := &clusterv1.Settings{ReplicationFactor: 5, DirectoryReplicas: 3, RepairAfter: int64(time.Minute), LeaderBalanceOff: true}
	for _, c := range []struct {
		before, after *clusterv1.Settings
		want          string
	}{
		{nil, all, "replication-factor becomes 5, was 3; directory-replicas becomes 3, was 5; repair-after becomes 1m0s, was 5m0s; " +
			"leader-balance becomes off, was on"},
		{all, &clusterv1.Settings{ReplicationFactor: 5, DirectoryReplicas: 3, RepairAfter: -1, LeaderBalanceOff: true}, "repair-after becomes never, was 1m0s"},
		{nil, &clusterv1.Settings{JobSegments: 40},
			"job-segments becomes 40, was auto; job-bytes becomes 512MiB for segments, was unlimited"},
		{&clusterv1.Settings{FewerObjects: true}, &clusterv1.Settings{FewerObjects: true, JobSegments: 20}, "job-segments becomes 20, was auto"},
		{nil, &clusterv1.Settings{ReplicationFactor: 3}, "the effective settings do not change"},
	} {
		if got := strings.Join(Changes(c.before, c.after), "; "); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestEveryFieldHasARow(t *testing.T) {
	if fields := unset.ProtoReflect().Descriptor().Fields().Len(); fields != len(All) {
		t.Errorf("the message has %d fields, and the table %d rows", fields, len(All))
	}
}

func TestCheckAgreesWithTheTable(t *testing.T) {
	// The state machine checks the settings of the first release. The others may have been stored with higher values.
	unbounded := strings.Fields("replication-factor directory-replicas repair-after group-adds stream-groups shard-services")
	for _, s := range All {
		check := func(n int64, format uint32) error {
			settings := &clusterv1.Settings{}
			if s.Store(settings, n); s.Kind == Place {
				settings.BackupTo = "/backups"
			} else if s.Stored(settings) != n {
				t.Errorf("%s: %d is read back as %d", s.Name, n, s.Stored(settings))
			}
			return settings.Check(format)
		}
		first := max(1, s.Feature.Format())
		for _, n := range []int64{cmp.Or(s.Min, 1), cmp.Or(s.Max, 1)} {
			if err := check(n, first); err != nil {
				t.Errorf("%s=%d is refused: %v", s.Name, n, err)
			}
			if first > 1 && check(n, first-1) == nil {
				t.Errorf("%s=%d is accepted before data format %d", s.Name, n, first)
			}
		}
		if slices.Contains(unbounded, s.Name) {
			continue
		}
		if s.Min > 1 && check(s.Min-1, first) == nil || s.Max > 0 && s.Max < math.MaxInt64 && check(s.Max+1, first) == nil {
			t.Errorf("%s is accepted beyond its bounds", s.Name)
		}
	}
}
