package statemachine

import (
	"errors"
	"fmt"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/results"
)

var errTombstone = errors.New("malformed tombstone")

// importTombstones stores tombstones from another metastore. It skips tombstones that the group already has, and tombstones
// that would delete the object of an indexed block. That check misses a live block that is still on its way from its stream to this
// group. Therefore the imported tombstones "yield": if a block that they cover arrives later, the block is taken off the tombstone
// and keeps its object. Tombstones that are imported in data format 1 do not yield.
//
// The proposer chooses the tombstones' names. A tombstone of blocks has a space in its name, so it cannot collide with a job name.
// A tombstone of a partition has the name that retention would give it, so that a partition has only one tombstone.
func importTombstones(u *update, command *raftlogv1.Command, request *raftlogv1.ImportTombstones) (*raftlogv1.Result, error) {
	names := map[string]bool{}
	for _, tombstone := range request.GetTombstones() {
		if err := checkTombstone(tombstone, command.GetRange()); err != nil {
			return results.Invalid(err), nil
		}
		if names[tombstone.GetName()] {
			return results.Invalid(fmt.Errorf("%w: duplicate name %.128q", errTombstone, tombstone.GetName())), nil
		}
		names[tombstone.GetName()] = true
	}
	if refused := u.owns(command.GetRange()); refused != nil {
		return refused, nil
	}
	if _, err := u.openCompaction(); err != nil {
		return nil, err
	}
	outcomes := &raftlogv1.ImportOutcomes{}
	for _, tombstone := range request.GetTombstones() {
		outcome, err := importTombstone(u, tombstone, u.yields)
		if err != nil {
			return nil, fmt.Errorf("tombstone %.128q: %w", tombstone.GetName(), err)
		}
		outcomes.Outcomes = append(outcomes.Outcomes, outcome)
	}
	return succeeded(outcomes)
}

// checkTombstone checks that a tombstone is in the part of the hash space that the command names, and that it names either blocks or a partition.
func checkTombstone(t *raftlogv1.Tombstone, span *clusterv1.RangeRef) error {
	if n := len(t.GetName()); n == 0 || n > maxNameBytes {
		return fmt.Errorf("%w: invalid name length of %d bytes", errTombstone, n)
	}
	if n := len(t.GetTenant()); n > metastorev1.MaxTenantBytes {
		return fmt.Errorf("%w %.128q: the tenant name is too long (%d bytes)", errTombstone, t.GetName(), n)
	}
	keyspace, point := clusterv1.BlockPoint(t.GetTenant(), t.GetShard())
	if span.GetKeyspace() != keyspace || !span.Contains(point) {
		return ErrWrongSpan
	}
	if (len(t.GetBlocks()) == 0) == (t.GetPartition() == 0) {
		return fmt.Errorf("%w %.128q: it must name either blocks or a partition", errTombstone, t.GetName())
	}
	if len(t.GetBlocks()) > tombstoneBlocks || t.GetPartition()%index.PartitionSeconds != 0 {
		return fmt.Errorf("%w %.128q: too many blocks (%d), or an invalid partition (%d)", errTombstone, t.GetName(), len(t.GetBlocks()), t.GetPartition())
	}
	_, err := parseIDs(t.GetBlocks())
	return err
}

func importTombstone(u *update, t *raftlogv1.Tombstone, yield bool) (raftlogv1.ImportOutcome, error) {
	held, err := u.tables.tombstones.Get(t.GetName())
	if err != nil {
		return 0, err
	}
	if held != nil {
		return raftlogv1.ImportOutcome_IMPORT_OUTCOME_HELD, nil
	}
	if live, err := coversLiveBlock(u, t); live || err != nil {
		return raftlogv1.ImportOutcome_IMPORT_OUTCOME_LIVE, err
	}
	since := u.header.logTime
	if u.awaitsUndo {
		since += int64(RetentionKept)
	}
	return raftlogv1.ImportOutcome_IMPORT_OUTCOME_ADDED, u.addTombstone(&raftlogv1.Tombstone{
		Name: t.GetName(), Tenant: t.GetTenant(), Shard: t.GetShard(), Level: t.GetLevel(),
		Blocks: t.GetBlocks(), Partition: t.GetPartition(), Since: since, Yields: yield,
	})
}

// coversLiveBlock reports whether a tombstone would delete the object of a block that the group still has. The tombstone of a
// partition makes a worker delete the objects of all older partitions too.
func coversLiveBlock(u *update, t *raftlogv1.Tombstone) (bool, error) {
	if t.CoversPartition() {
		head, err := u.startedHead(t.GetTenant(), t.GetShard())
		if err != nil {
			return false, err
		}
		if found, err := head.HasUpTo(endOfPartition(t.GetPartition())); found || err != nil {
			return found, err
		}
		oldest, found, err := u.index.OldestLive(t.GetTenant(), t.GetShard())
		return found && oldest <= t.GetPartition(), err
	}
	for _, text := range t.GetBlocks() {
		id, err := ulid.ParseStrict(text)
		if err != nil {
			return false, err
		}
		live, err := u.hasBlock(t.GetTenant(), t.GetShard(), id)
		if live || err != nil {
			return live, err
		}
	}
	return false, nil
}
