package statemachine_test

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
)

// A tour uses each feature of a data format once. The same tour is recorded for every format, so each rule that depends
// on the format is pinned on both sides.

func tour(t *testing.T, formats ...uint32) []*raftlogv1.Entry { return toured(t, formats).recorded }

func restoredTour(t *testing.T, formats ...uint32) []*raftlogv1.Entry {
	return toured(t, formats).restored().recorded
}

func toured(t *testing.T, formats []uint32) *replica {
	r := claimed(t, formats...).swept()
	r.passTo(time.Hour)
	for _, stage := range []struct {
		needs clusterv1.Feature
		visit func()
	}{
		{clusterv1.FeatureKeptScans, r.tourScans},
		{clusterv1.FeatureMerging, r.tourMerges},
		{clusterv1.FeatureServiceDeletion, r.tourServices},
		{clusterv1.FeatureDeletionWindows, r.tourWindows},
		{clusterv1.FeatureRetentionApprovals, r.tourRetention},
		{clusterv1.FeatureExpiredTombstones, r.tourExpiredTombstones},
		{clusterv1.FeatureConfirmedDeletions, r.tourConfirmations},
		{clusterv1.FeatureUnindexedBlocks, r.tourQueue},
	} {
		if stage.needs.In(r.format()) {
			stage.visit()
			r.check()
		}
	}
	return r
}

// must applies a command about the tenant acme, which has to succeed.
func (r *replica) must(kind raftlogv1.Kind, payload interface{ MarshalVT() ([]byte, error) }) {
	r.t.Helper()
	c := command(kind, payload)
	c.Range = wholeSpans()[0]
	wantStatus(r.t, r.apply(c), raftlogv1.Result_STATUS_OK)
}

func (r *replica) addAll(blocks ...*metastorev1.BlockMeta) (ids []string) {
	r.t.Helper()
	for _, block := range blocks {
		wantStatus(r.t, r.apply(addCommand(block)), raftlogv1.Result_STATUS_OK)
		ids = append(ids, block.Id)
	}
	return ids
}

// runCreated assigns and completes the job of level 3 that the last command has created.
func (r *replica) runCreated(sources []string, result *metastorev1.BlockMeta) {
	r.t.Helper()
	_, token := r.leadership()
	job := &raftlogv1.JobRef{Name: metastorev1.JobName(sources, "acme", 1, 3), Revision: r.applied}
	lease := &raftlogv1.JobLease{Job: job, Token: token + 1, ExpiresAt: 1 << 60}
	r.decide(&raftlogv1.CompactionDecision{Assign: []*raftlogv1.JobLease{lease}}, raftlogv1.Result_STATUS_OK)
	r.completeJob(&raftlogv1.JobCompletion{Job: job, Token: token + 1, Sources: sources}, []*metastorev1.BlockMeta{result})
}

// tourScans keeps scans. The later stages outdate those of partition 10.
func (r *replica) tourScans() {
	for _, start := range []uint64{partition(10), partition(99)} {
		for kind := range uint64(4) {
			r.must(raftlogv1.Kind_KIND_KEEP_SCAN, &raftlogv1.KeptScan{Partition: start | kind, From: 1})
			r.must(raftlogv1.Kind_KIND_KEEP_SCAN, &raftlogv1.KeptScan{Partition: start | kind, From: 1, Result: []byte("x")})
		}
	}
	late := &raftlogv1.KeptScan{Partition: uint64(statemachine.SizeScan(partition(10))), From: 2, Result: []byte("y")}
	wantStatus(r.t, r.apply(command(raftlogv1.Kind_KIND_KEEP_SCAN, late)), raftlogv1.Result_STATUS_ALREADY)
}

func (r *replica) tourMerges() {
	merge := func(serial int) []string {
		ids := r.addAll(withServices(serial, "acme", 3, "acme/kept"), withServices(serial+1, "acme", 3, "acme/kept"))
		r.must(raftlogv1.Kind_KIND_MERGE_BLOCKS, &raftlogv1.RemoveBlocks{Tenant: "acme", Shard: 1, Blocks: ids})
		return ids
	}
	r.runCreated(merge(1), withServices(3, "acme", 4, "acme/kept"))
	r.remove("acme", 1, merge(4)[0]) // This cancels the merge.
}

func (r *replica) tourServices() {
	both := []string{"acme/gone", "acme/kept", "acme/"}
	r.deleteService("acme", "gone", serviceCutoff)
	for i, left := range [][]string{both, both[1:]} { // The first rewrite is futile.
		ids := r.addAll(withServices(10+i, "acme", 3, both...))
		job := &raftlogv1.CompactionJob{Tenant: "acme", Shard: 1, Level: 3, Sources: ids}
		result := withServices(20+i, "acme", 4, left...)
		if i > 0 && clusterv1.FeatureDeleteFilter.In(r.format()) {
			job.Filtered = []string{"gone"}
			result.CompactionLevel = 3
		}
		r.passTo(2 * time.Hour)
		r.must(raftlogv1.Kind_KIND_REWRITE_BLOCK, job)
		r.runCreated(ids, result)
	}
	r.remove("acme", 1, r.addAll(withServices(30, "acme", 3, "acme/gone"))...)
	r.finishJob([]*metastorev1.BlockMeta{withServices(40, "", 0, "acme/gone", "other/kept")},
		[]*metastorev1.BlockMeta{withServices(40, "other", 1, "other/kept")})
	across := withServices(50, "acme", 3, both...)
	across.MaxTime = serviceCutoff + 60_001
	across.Datasets[0].MaxTime = across.MaxTime
	wantStatus(r.t, r.apply(addCommand(across)), raftlogv1.Result_STATUS_INVALID)
}

// tourWindows deletes a window while jobs run. Only the results that stay on their sources' side of it are kept.
func (r *replica) tourWindows() {
	r.deleteWindow("acme", "older", 100, 200, clusterv1.FourteenthFormat)
	across := []*metastorev1.BlockMeta{timed(70, "", 0, "acme/leak 0 999"), timed(71, "", 0, "acme/leak 2001 3000")}
	r.addAll(across...)
	job := r.startJob(across)
	inside := r.addAll(timed(72, "acme", 3, "acme/leak 0 10", "acme/kept 1500 1500"))
	r.deleteWindow("acme", "leak", 1000, 2000)
	r.completeJob(job, []*metastorev1.BlockMeta{timed(70, "acme", 1, "acme/leak 0 3000")})
	r.must(raftlogv1.Kind_KIND_REWRITE_BLOCK, rewriteOf(inside[0]))
	r.runCreated(inside, timed(73, "acme", 4, "acme/leak 0 10"))
	filtered := rewriteOf(inside[0])
	filtered.Filtered = []string{"leak"}
	r.must(raftlogv1.Kind_KIND_REWRITE_BLOCK, filtered)
	r.runCreated(inside, timed(73, "acme", 3, "acme/kept 1500 1500"))
}

// expireAll sweeps all index shards of the tenant acme. If before is not 0, it removes their blocks by name.
func (r *replica) expireAll(before int64) {
	epoch, _ := r.leadership()
	for _, info := range listed(r.t, r) {
		if shard := expired(info); info.Tenant == "acme" {
			shard.Before = before
			r.retain(epoch, shard)
		}
	}
}

func (r *replica) tourRetention() {
	r.must(raftlogv1.Kind_KIND_APPROVE_RETENTION, &raftlogv1.RetentionApproval{Period: 5, Until: 6, Tenant: "acme"})
	r.addAll(inPartition(10, 60, "acme", 3), inPartition(11, 1, "acme", 3))
	r.expireAll(0)
	r.addAll(inPartition(9, 1, "acme", 3)) // This cancels the tombstones.
	r.expireAll(0)
	r.must(raftlogv1.Kind_KIND_UNDO_RETENTION, &raftlogv1.RetentionUndo{})
	if clusterv1.FeatureBlockExpiry.In(r.format()) {
		outlier := inPartition(11, 3, "acme", 3)
		outlier.MaxTime = 1 << 41
		r.addAll(inPartition(10, 61, "acme", 3), inPartition(11, 2, "acme", 3), outlier, inPartition(12, 1, "acme", 3))
		r.expireAll(1 << 40)
	}
	if clusterv1.FeatureTenantUndo.In(r.format()) {
		r.must(raftlogv1.Kind_KIND_UNDO_TENANT_RETENTION, &raftlogv1.RetentionUndo{Tenant: "acme"})
	}
	r.expireAll(0)
	if clusterv1.FeaturePurge.In(r.format()) {
		r.must(raftlogv1.Kind_KIND_PURGE_RETAINED, &raftlogv1.DeleteTenant{Tenant: "acme"})
	}
	epoch, _ := r.leadership()
	for _, now := range []time.Duration{3 * time.Hour, 27 * time.Hour} {
		r.passTo(now)
		r.must(raftlogv1.Kind_KIND_SWEEP_RETENTION, &raftlogv1.RetentionSweep{
			Decision: &raftlogv1.RetentionDecision{LeaderEpoch: epoch}, Record: retentionRecord(r).GetRevision(),
			Mark: &raftlogv1.RetentionMark{At: int64(now), Seen: r.applied},
		})
	}
}

func (r *replica) tourExpiredTombstones() {
	expired := &raftlogv1.Tombstone{Name: "expired", Tenant: "acme", Shard: 1, Level: 3, Blocks: []string{inPartition(8, 1, "acme", 3).Id}}
	r.must(raftlogv1.Kind_KIND_IMPORT_EXPIRED_TOMBSTONES, &raftlogv1.ImportTombstones{Tombstones: []*raftlogv1.Tombstone{expired}})
	r.must(raftlogv1.Kind_KIND_UNDO_RETENTION, &raftlogv1.RetentionUndo{})
	r.advance(7 * 24 * time.Hour)
	r.finishJob([]*metastorev1.BlockMeta{withServices(300, "", 0, "kept/cart")},
		[]*metastorev1.BlockMeta{withServices(301, "kept", 1, "kept/cart"), withServices(302, "expired", 1, "expired/cart")})
}

func (r *replica) tourConfirmations() {
	r.addAll(inPartition(13, 1, "acme", 3), inPartition(13, 2, "acme", 3))
	r.deleteTenant("acme", 14*partitionMillis)
	imported(r.t, r, &raftlogv1.Tombstone{Name: "deleted", Tenant: "acme", Shard: 2, Partition: partition(5)},
		&raftlogv1.Tombstone{Name: "last", Tenant: "other", Shard: 2, Partition: partition(5)})
	confirm := &raftlogv1.ConfirmDeletions{}
	for _, name := range r.heldNames() {
		blocks := r.reportDone(name).GetBlocks()
		confirm.Gone = append(confirm.Gone, &raftlogv1.GoneObjects{Tombstone: name, Blocks: blocks[:min(1, len(blocks))]})
	}
	for slices.Contains(r.heldNames(), "last") {
		r.reportDone("last")
	}
	imported(r.t, r, &raftlogv1.Tombstone{Name: "carried", Tenant: "other", Shard: 1, Partition: partition(5)})
	job := &raftlogv1.CompactionJob{Name: "again", Tombstones: []string{"carried", "deleted"}}
	r.decide(&raftlogv1.CompactionDecision{Create: []*raftlogv1.CompactionJob{job}}, raftlogv1.Result_STATUS_OK)
	r.apply(addCommand(inPartition(4, 1, "other", 3)))
	r.must(raftlogv1.Kind_KIND_CONFIRM_DELETIONS, confirm)
}

// tourQueue leaves a queue that is long enough for pages, after jobs have taken some of them.
func (r *replica) tourQueue() {
	var blocks []*metastorev1.BlockMeta
	for n := range uint64(200) {
		blocks = append(blocks, tenantBlock(1, 1, 20*partitionMillis-5+n)) // The first job spans two partitions.
	}
	for some := range slices.Chunk(blocks, 8) {
		r.passTo(28*time.Hour + time.Duration(r.applied)) // A page takes only blocks of an earlier log time.
		r.queueUp(some)
	}
	for sources := range slices.Chunk(blocks[:50], 10) {
		r.completeJob(r.startJob(sources), []*metastorev1.BlockMeta{tenantBlock(1, 2, createdAt(sources[0]))})
	}
	failed := &raftlogv1.JobFailure{Job: r.startJob(blocks[50:60]).Job, Failures: 1}
	returned := r.startJob(blocks[60:70])
	batches := []*raftlogv1.BlockBatch{{Blocks: returned.Sources, Attempts: 1, NotBefore: 1 << 60}}
	r.decide(&raftlogv1.CompactionDecision{
		Fail: []*raftlogv1.JobFailure{failed}, Release: []*raftlogv1.JobRelease{{Job: returned.Job, Return: batches}},
	}, raftlogv1.Result_STATUS_OK)
	if clusterv1.FeatureRetryAll.In(r.format()) {
		wantStatus(r.t, r.apply(&raftlogv1.Command{Kind: raftlogv1.Kind_KIND_RETRY_FAILED}), raftlogv1.Result_STATUS_OK)
	}
}

// directoryTour makes the same changes before and after it activates a data format.
func directoryTour(t *testing.T, formats ...uint32) []*raftlogv1.Entry {
	format := formats[0]
	d := newDirectoryWith(t, format-1)
	d.tourChanges(1, format)
	activation := changeCommand(0, &raftlogv1.ActivateFormat{Format: format})
	activation.Kind = raftlogv1.Kind_KIND_ACTIVATE_FORMAT
	wantStatus(t, d.apply(activation), raftlogv1.Result_STATUS_OK)
	d.tourChanges(2, format)
	return d.recorded
}

// tourChanges leaves out what the release of the given format does not know. The active format may refuse more.
func (d *directoryReplica) tourChanges(round uint64, format uint32) {
	send := func(c *raftlogv1.Command) {
		d.applyEntry(&raftlogv1.Entry{ProposedAt: 100 + d.applied, Commands: []*raftlogv1.Command{c}})
	}
	change := func(parts ...proto.Message) {
		for _, part := range parts {
			send(changeCommand(byte(d.applied), part))
		}
	}
	for _, id := range []string{"a", "b", "c"} {
		change(&raftlogv1.AdmitNode{Node: with(testNode(id, round), func(n *clusterv1.Node) { n.MaxFormat = format })})
	}
	settings := &clusterv1.Settings{ReplicationFactor: 3, DirectoryReplicas: 3, JobSegments: 20 + uint32(round)}
	settings.Merging = clusterv1.FeatureMerging.In(format)
	settings.FewerObjects = clusterv1.FeatureFewerObjects.In(format)
	settings.PartialQueries = clusterv1.FeaturePartialQueries.In(format)
	change(&raftlogv1.TakeOver{}, &raftlogv1.ChangeSettings{Settings: settings},
		&raftlogv1.CreateGroup{NodeIds: []string{"a"}, Tenant: "acme"})
	groups := d.directory().Map.GetGroups()
	created := groups[len(groups)-1].GetGroupId()
	change(&raftlogv1.ActivateGroup{GroupId: created}, leave(created), removeGroup(created))

	moving := d.directory().Map.GetRanges()[0]
	change(move(moving.GetRangeId(), moving.GetEpoch(), 3), pause(round, true), decide(round, "cancelled"), endMove(round))

	backup := string(rune('w' + round))
	change(&raftlogv1.RecoverGroups{
		Restoration: &clusterv1.Restoration{BackupId: backup, GroupIds: []uint64{1 + round}},
		Successors:  []*raftlogv1.CreateGroup{{NodeIds: []string{"a"}}},
	}, &clusterv1.Restoration{BackupId: backup, Paused: true},
		&clusterv1.Restoration{BackupId: backup, State: clusterv1.Restoration_STATE_LOADED},
		&clusterv1.Restoration{BackupId: backup, State: clusterv1.Restoration_STATE_DONE})
	ask := &raftlogv1.DirectoryChange_AskComparisons{AskComparisons: d.directory().Map.GetCluster().GetComparisons() + 1}
	send(command(raftlogv1.Kind_KIND_CHANGE_DIRECTORY, &raftlogv1.DirectoryChange{Change: ask}))
	if !clusterv1.FeatureMarkers.In(format) {
		return
	}
	for n := range uint64(11) {
		change(&raftlogv1.AddMarker{Marker: &clusterv1.Marker{Number: 100*round + n, Id: 1 + n}, Afresh: n == 10})
	}
	outdated := &raftlogv1.DirectoryChange_DeclareOutdated{DeclareOutdated: &clusterv1.Restoration{BackupId: "z", TakenAt: 5}}
	send(command(raftlogv1.Kind_KIND_CHANGE_DIRECTORY, &raftlogv1.DirectoryChange{Change: outdated}))
	change(&clusterv1.Restoration{BackupId: "z", State: clusterv1.Restoration_STATE_DONE})
}
