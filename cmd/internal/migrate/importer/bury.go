package importer

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// tombstonesMax limits the tombstones sent in one call.
const tombstonesMax = 200

// importTombstones sends the source's tombstones to the cluster.
func (i *Import) importTombstones(ctx context.Context) error {
	total := i.report.Source.BlockTombstones + i.report.Source.ShardTombstones
	if total == 0 {
		return nil
	}
	if _, err := call(ctx, i, i.settled, &adminv1.TransferStatusRequest{Limit: 1}); err != nil {
		return fmt.Errorf("no tombstones were imported: %w; see: skerry transfers", err)
	}
	progress := i.step("bury", total)
	var next []*metastorev1.Tombstones
	for tombstone, err := range undamaged(i.db.Tombstones()) {
		if err != nil {
			return err
		}
		if reason := i.unsafe(tombstone.GetShard()); reason != "" {
			i.spare(tombstone, reason)
			continue
		}
		next = append(next, tombstone)
		if len(next) == tombstonesMax {
			if err := i.sendTombstones(ctx, next); err != nil {
				return err
			}
			progress.add(len(next))
			next = nil
		}
	}
	if err := i.sendTombstones(ctx, next); err != nil {
		return err
	}
	progress.add(len(next))
	progress.end()
	return nil
}

// settled returns an error while blocks are still being transferred to their tenants' groups. Tombstones must not be imported until
// then: a tenant's group does not know those blocks yet, so it could accept a tombstone that covers their objects. When such a block
// arrives, the group cancels the tombstone. But if the tombstone's deletion delay has passed by then, the block's object has already
// been deleted.
func (i *Import) settled(ctx context.Context, request *adminv1.TransferStatusRequest, options ...grpc.CallOption) (*adminv1.TransferStatusResponse, error) {
	answer, err := i.cluster.Admin.TransferStatus(ctx, request, options...)
	if err != nil {
		return nil, err
	}
	for _, group := range answer.GetGroups() {
		if n := group.GetStatus().GetTransfers(); n > 0 {
			return nil, status.Errorf(codes.Unavailable, "%d transfers of group %d are pending", n, group.GetGroupId())
		}
	}
	return answer, silent(answer.GetGroups())
}

// unsafe returns the reason why a shard tombstone must not be imported, or "". Such a tombstone deletes all of the shard's objects
// up to the end of its partition. The cluster itself protects the objects of blocks that it has indexed. But a damaged row of the
// source also stands for a block whose object must stay, and only the importer knows about damaged rows.
func (i *Import) unsafe(shard *metastorev1.ShardTombstone) string {
	if shard == nil {
		return ""
	}
	if i.survey.unknown {
		return "the source has BoltDB buckets with corrupt names, and these may hold blocks that the tombstone covers"
	}
	oldest, found := i.survey.oldest[owner{directoryOf(shard.GetTenant()), shard.GetShard()}]
	if end := time.Unix(0, shard.GetTimestamp()+shard.GetDuration()); found && oldest.Before(end) {
		return "the source has blocks as old as " + oldest.UTC().Format(time.RFC3339) + ", and the tombstone would delete their objects"
	}
	return ""
}

// spare counts and reports a tombstone that is skipped.
func (i *Import) spare(tombstone *metastorev1.Tombstones, reason string) {
	i.report.Tombstones.Live++
	if i.report.Tombstones.Live <= listedMax {
		i.options.Note(fmt.Sprintf("tombstone %.128q is left out, so its objects are not deleted: %s", tombstoneName(tombstone), reason))
	}
}

func tombstoneName(tombstone *metastorev1.Tombstones) string {
	return tombstone.GetBlocks().GetName() + tombstone.GetShard().GetName()
}

// sendTombstones sends tombstones to the cluster. If the call is rejected, it sends them one by one to find the invalid ones.
func (i *Import) sendTombstones(ctx context.Context, tombstones []*metastorev1.Tombstones) error {
	if len(tombstones) == 0 {
		return nil
	}
	answer, err := call(ctx, i, i.cluster.Admin.ImportTombstones, &adminv1.ImportTombstonesRequest{Tombstones: tombstones})
	report := &i.report.Tombstones
	switch {
	case status.Code(err) == codes.InvalidArgument && len(tombstones) > 1:
		for _, one := range tombstones {
			if err := i.sendTombstones(ctx, []*metastorev1.Tombstones{one}); err != nil {
				return err
			}
		}
		return nil
	case status.Code(err) == codes.InvalidArgument:
		report.Refused++
		i.options.Note(fmt.Sprintf("tombstone %.128q is refused: %s", tombstoneName(tombstones[0]), status.Convert(err).Message()))
		return nil
	case err != nil:
		return fmt.Errorf("import %d tombstones, starting with %.128q: %w", len(tombstones), tombstoneName(tombstones[0]), err)
	}
	for n, outcome := range answer.GetOutcomes() {
		switch outcome {
		case raftlogv1.ImportOutcome_IMPORT_OUTCOME_ADDED:
			report.Added++
		case raftlogv1.ImportOutcome_IMPORT_OUTCOME_HELD:
			report.Held++
		case raftlogv1.ImportOutcome_IMPORT_OUTCOME_LIVE:
			if n < len(tombstones) {
				i.spare(tombstones[n], "the tombstone would delete objects of blocks that the cluster still has")
			}
		default:
			return fmt.Errorf("import tombstones: unexpected outcome %v", outcome)
		}
	}
	return nil
}
