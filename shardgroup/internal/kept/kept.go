// Package kept stores the results of a leader's scans in its group, so that the next leader need not repeat them
// (invariant new-leaders-read-only-changes). It needs clusterv1.FeatureKeptScans.
package kept

import (
	"bytes"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/statemachine"
)

// resultBytesMax bounds a stored result. A scan with a larger one is repeated by each leader.
const resultBytesMax = 2 << 20

// Group is a replica of the scanned group.
type Group struct {
	Inspect func(func(statemachine.View) error) error
	Propose func(groups.Command) (*raftlogv1.Result, error)
}

// Store keeps the result of a scan that started after the given Raft entry, unless its partition has changed since. The
// scan is announced first. The state machine notices the changes after the announcement, and Store those before.
func (g Group) Store(key statemachine.ScanKey, from uint64, result []byte) error {
	var known, changed bool
	look := func(v statemachine.View) error {
		stored, err := v.KeptScan(key)
		known = bytes.Equal(stored, result)
		changed = v.Outdates(key, from)
		return err
	}
	if err := g.Inspect(look); err != nil || known || changed || len(result) > resultBytesMax {
		return err
	}
	scan := &raftlogv1.KeptScan{Partition: uint64(key), From: from}
	command := groups.Command{Kind: raftlogv1.Kind_KIND_KEEP_SCAN, Payload: scan}
	if _, err := g.Propose(command); err != nil {
		return err
	}
	if err := g.Inspect(look); changed || err != nil {
		return err
	}
	scan.Result = result
	_, err := g.Propose(command)
	return err
}
