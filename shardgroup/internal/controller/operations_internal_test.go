package controller

import (
	"strings"
	"testing"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// The first release has one command kind for all directory changes, and treats unknown changes as invalid. So its replicas must halt
// at the entry that activates a newer data format. Otherwise they would reject later changes that other replicas apply, and diverge
// permanently.
func TestFirstReleaseStopsWhereItsFormatEnds(t *testing.T) {
	activate := func(format uint32) *raftlogv1.DirectoryChange {
		return &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_ActivateFormat{ActivateFormat: &raftlogv1.ActivateFormat{Format: format}}}
	}
	for format := uint32(clusterv1.SecondFormat); format <= clusterv1.MaxFormat; format++ {
		if kind := kindOf(activate(format)); kind <= raftlogv1.Kind_KIND_CHANGE_DIRECTORY {
			t.Errorf("format %d is activated by %s, which the first release applies", format, kind)
		}
	}
	for _, known := range []*raftlogv1.DirectoryChange{activate(clusterv1.FirstFormat), {Change: &raftlogv1.DirectoryChange_RegisterNode{}}} {
		if kind := kindOf(known); kind != raftlogv1.Kind_KIND_CHANGE_DIRECTORY {
			t.Errorf("%v is proposed as %s, at which the first release stops", known, kind)
		}
	}
}

func TestSettingsChanged(t *testing.T) {
	all := &clusterv1.Settings{ReplicationFactor: 5, DirectoryReplicas: 3, RepairAfter: int64(time.Minute), LeaderBalanceOff: true}
	for _, c := range []struct {
		before, after *clusterv1.Settings
		want          string
	}{
		{nil, all, "replication-factor becomes 5, was 3; directory-replicas becomes 3, was 5; repair-after becomes 1m0s, was 5m0s; " +
			"leader-balance becomes off, was on"},
		{all, &clusterv1.Settings{ReplicationFactor: 5, DirectoryReplicas: 3, RepairAfter: -1, LeaderBalanceOff: true}, "repair-after becomes never, was 1m0s"},
		{nil, &clusterv1.Settings{JobSegments: 40}, "job-segments becomes 40, was 20; job-bytes becomes 512 MiB for segments, was unlimited for segments"},
		{nil, &clusterv1.Settings{ReplicationFactor: 3}, "the effective settings do not change"},
	} {
		if got := strings.Join(settingsChanged(c.before, c.after), "; "); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
