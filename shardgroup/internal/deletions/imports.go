package deletions

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/statemachine"
)

// maxImportedTombstones bounds one request.
const maxImportedTombstones = 1000

// ImportTombstones stores the tombstones of objects that another metastore had not deleted yet.
func (d *Deletions) ImportTombstones(ctx context.Context, request *nodev1.ImportTombstonesRequest) (*nodev1.ImportTombstonesResponse, error) {
	outcomes, err := d.importTombstones(ctx, request)
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	return &nodev1.ImportTombstonesResponse{Outcomes: outcomes}, nil
}

func (d *Deletions) importTombstones(ctx context.Context, request *nodev1.ImportTombstonesRequest) ([]raftlogv1.ImportOutcome, error) {
	if n := len(request.GetTombstones()); n == 0 || n > maxImportedTombstones {
		return nil, fmt.Errorf("%w: the request has %d tombstones, want 1 to %d", fault.ErrBadRequest, n, maxImportedTombstones)
	}
	if !request.GetRange().Valid() {
		return nil, fmt.Errorf("%w: the request has no valid range", fault.ErrBadRequest)
	}
	command := &raftlogv1.ImportTombstones{}
	// Two distinct tombstones of the other metastore may map to the same name here (see importedTombstone), so remove duplicates.
	position, same := map[string]int{}, make([]int, len(request.GetTombstones()))
	for i, foreign := range request.GetTombstones() {
		tombstone, err := importedTombstone(foreign)
		if err != nil {
			return nil, err
		}
		if request.GetExpired() && !tombstone.CoversPartition() { // Its name marks it as one of retention.
			first, _ := metastorev1.ParseID(tombstone.Blocks[0]) // The group refuses an invalid id.
			partition := first.Timestamp().Truncate(retention.PartitionDuration).UnixNano()
			place := retention.Place{Partition: planner.Time(partition), Tenant: tombstone.Tenant, Shard: tombstone.Shard}
			tombstone.Name = retention.TombstoneName(place) + " " + tombstone.Name
		}
		at, known := position[tombstone.GetName()]
		if !known {
			at = len(command.Tombstones)
			position[tombstone.GetName()] = at
			command.Tombstones = append(command.Tombstones, tombstone)
		}
		same[i] = at
	}
	group, err := d.options.Groups.Data(request.GetGroupId())
	if err != nil {
		return nil, err
	}
	kind := statemachine.KindIn(d.options.Cluster.DataFormat(), raftlogv1.Kind_KIND_IMPORT_TOMBSTONES)
	if request.GetExpired() {
		if !d.options.Cluster.Supports(clusterv1.FeatureExpiredTombstones) {
			return nil, fmt.Errorf("%w: tombstones for expired blocks need data format 15", fault.ErrNotReady)
		}
		kind = raftlogv1.Kind_KIND_IMPORT_EXPIRED_TOMBSTONES
	}
	answer := &raftlogv1.ImportOutcomes{}
	if _, err := d.options.Groups.Propose(ctx, group, groups.Command{Kind: kind, Range: request.GetRange(), Payload: command, Outcome: answer}); err != nil {
		return nil, err
	}
	if len(answer.GetOutcomes()) != len(command.GetTombstones()) {
		return nil, fmt.Errorf("%w: the response has %d outcomes for %d tombstones", fault.ErrRefused, len(answer.GetOutcomes()), len(command.GetTombstones()))
	}
	outcomes := make([]raftlogv1.ImportOutcome, len(same))
	for i, at := range same {
		outcomes[i] = answer.GetOutcomes()[at]
	}
	return outcomes, nil
}

// importedTombstone converts a tombstone from the workers' API into the stored form.
//
// A tombstone of blocks gets a name that cannot collide with a job's name.
//
// A tombstone of a shard deletes all objects up to the end of a partition. It gets the name that Skerry's retention would give it.
// If retention later expires the same partition, the names are equal, and only one tombstone is stored.
//
// The metastore that wrote the tombstone may use longer partitions than Skerry. So the converted tombstone refers to the last Skerry
// partition that the original fully covers.
func importedTombstone(foreign *metastorev1.Tombstones) (*raftlogv1.Tombstone, error) {
	blocks, shard := foreign.GetBlocks(), foreign.GetShard()
	if (blocks == nil) == (shard == nil) {
		return nil, fmt.Errorf("%w: a tombstone must name either blocks or a shard", fault.ErrBadRequest)
	}
	if blocks != nil {
		if blocks.GetName() == "" || len(blocks.GetBlocks()) == 0 {
			return nil, fmt.Errorf("%w: tombstone %.128q with %d blocks is invalid: a tombstone needs a name and at least one block",
				fault.ErrBadRequest, blocks.GetName(), len(blocks.GetBlocks()))
		}
		return &raftlogv1.Tombstone{
			Name: "imported: " + blocks.GetName(), Tenant: blocks.GetTenant(), Shard: blocks.GetShard(),
			Level: blocks.GetCompactionLevel(), Blocks: blocks.GetBlocks(),
		}, nil
	}
	start, length := shard.GetTimestamp(), shard.GetDuration()
	if start < 0 || length <= 0 || start > math.MaxInt64-length {
		return nil, fmt.Errorf("%w: shard tombstone %.128q has an invalid time range: start %d, duration %d",
			fault.ErrBadRequest, shard.GetName(), start, length)
	}
	end := time.Duration(start + length).Truncate(retention.PartitionDuration)
	if end <= retention.PartitionDuration {
		return nil, fmt.Errorf("%w: the time range of shard tombstone %.128q ends at %d, too early to cover a whole time partition",
			fault.ErrBadRequest, shard.GetName(), start+length)
	}
	last := end - retention.PartitionDuration
	return &raftlogv1.Tombstone{
		Name:   retention.TombstoneName(retention.Place{Partition: planner.Time(last), Tenant: shard.GetTenant(), Shard: shard.GetShard()}),
		Tenant: shard.GetTenant(), Shard: shard.GetShard(), Partition: uint64(last / time.Second),
	}, nil
}
