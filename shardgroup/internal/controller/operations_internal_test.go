package controller

import (
	"testing"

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
