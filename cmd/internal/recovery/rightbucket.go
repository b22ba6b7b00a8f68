package recovery

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"uuid"

	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
)

// Catching up with the wrong bucket would add all blocks of another cluster to the index. So the bucket is first checked against three
// sources of evidence: its owner record, the backup and the index. The catch-up starts if one of them confirms the bucket, or if
// none of them offers any evidence.

const (
	ownerRecordName, maxOwnerRecordBytes = "skerry-owner.json", 64 << 10
	// maxSampledBlocks is the number of index blocks from which samples are chosen.
	maxSampledBlocks = 10_000
)

// ownerRecord holds the fields that commands need from the bucket's owner record, which nodes maintain.
type ownerRecord struct {
	ClusterID    string   `json:"cluster_id"`
	Predecessors []string `json:"predecessors"`
	Mirror       bool     `json:"mirror"`
	Released     bool     `json:"released"`
}

// isOf reports whether the record's owner is the given cluster, or an earlier cluster from which the given one was restored.
func (r ownerRecord) isOf(c *clusterv1.Cluster) bool {
	return r.ClusterID == c.GetClusterId() || c.Supersedes(r.ClusterID) || r.ClusterID == c.GetRestoration().GetClusterId()
}

// owner reads the bucket's owner record. It returns an empty record if the object is missing or corrupt, or if a mirror has
// released the bucket.
func (t *TakeOver) owner(ctx context.Context) (ownerRecord, error) {
	content, err := t.Bucket.Get(ctx, ownerRecordName, maxOwnerRecordBytes)
	if err != nil && !errors.Is(err, objects.ErrNotFound) && !errors.Is(err, objects.ErrTooLarge) {
		return ownerRecord{}, fmt.Errorf("the bucket cannot be read: %w; see: skerry check bucket", err)
	}
	var record ownerRecord
	if json.Unmarshal(content, &record) != nil || record.Released {
		return ownerRecord{}, nil
	}
	return record, nil
}

// displaced returns the clusters that a restored cluster supersedes, as the argument of Cluster.Supersede. These are the backup's
// cluster, the bucket's present owner (which an earlier restore may have created), and the predecessors of both.
func (t *TakeOver) displaced(ctx context.Context, b backup.Backup) (*clusterv1.Cluster, error) {
	old := b.GetMap().GetCluster()
	if !t.wanted() {
		return old, nil
	}
	record, err := t.owner(ctx)
	if err != nil || record.Mirror {
		return old, err
	}
	all := &clusterv1.Cluster{ClusterId: old.GetClusterId()}
	for _, id := range slices.Concat(old.GetPredecessors(), record.Predecessors, []string{record.ClusterID}) {
		if _, err := uuid.Parse(id); err == nil && id != all.ClusterId && !all.Supersedes(id) {
			all.Predecessors = append(all.Predecessors, id)
		}
	}
	return all, nil
}

// takeOver makes a restored cluster the bucket's owner. It fails if the present owner has superseded that cluster, because a late or
// repeated catch-up must not stop the newer cluster.
func (i *Index) takeOver(ctx context.Context, bucket objects.Bucket, reason string) error {
	record, err := (&TakeOver{Bucket: bucket}).owner(ctx)
	if err != nil {
		return err
	}
	state, err := call(ctx, i.operator.Client, i.operator.Admin.ClusterState, &adminv1.ClusterStateRequest{})
	if err != nil {
		return err
	}
	if anyNodeSees(state, (*nodev1.BucketReport).GetCopyRuns) {
		return errors.New("another copy of this cluster has used the bucket in the last minute; nothing was changed: " +
			"send the command to that copy, or stop it for good, and repeat the command a minute later")
	}
	cluster := state.GetState().GetMap().GetCluster()
	id := cluster.GetClusterId()
	if record.ClusterID != id && slices.Contains(record.Predecessors, id) {
		return fmt.Errorf("cluster %.64q has superseded this cluster, %s: send the command to that cluster; "+
			"if it is stopped permanently, first run: skerry dlq take-over", record.ClusterID, id)
	}
	if err := i.operator.TakeOver(ctx, reason, i.decisions.Supersede); err != nil {
		return err
	}
	if record.ClusterID == "" || record.ClusterID == id || cluster.Supersedes(record.ClusterID) {
		return nil
	}
	// Nodes without this bucket cannot see whether its owner runs. A test copy that completed its restore would start
	// scheduled backups beside the live cluster's.
	now, err := (&TakeOver{Bucket: bucket}).owner(ctx)
	if err == nil && now.ClusterID == record.ClusterID {
		return fmt.Errorf("%s still belongs to cluster %.64q, so the index was not changed: if this cluster is to replace that one, "+
			"give its nodes the same storage settings, and repeat the command", bucket, record.ClusterID)
	}
	return err
}

// checkOwner fails if the bucket belongs to a cluster other than the given running cluster.
func (t *TakeOver) checkOwner(ctx context.Context, c *clusterv1.Cluster) error {
	if !t.wanted() {
		return nil
	}
	record, err := t.owner(ctx)
	if err != nil || record.ClusterID == "" {
		return err
	}
	if !record.isOf(c) {
		return fmt.Errorf("%s belongs to cluster %.64q, and this is cluster %s: check the -storage settings; "+
			"if they are right and the other cluster is stopped permanently, first run: skerry dlq take-over", t.Bucket, record.ClusterID, c.GetClusterId())
	}
	t.recognised = true
	return nil
}

// checkBackup fails if the backup cannot catch up with the bucket.
func (t *TakeOver) checkBackup(ctx context.Context, b backup.Backup) error {
	if !t.wanted() {
		return nil
	}
	unknown := t.recognise(ctx, b)
	unfit := t.checkRecords(ctx, t.Bucket, b.Restoration(nil, ""))
	if unknown != nil && errors.Is(unfit, ErrSkipped) { // The flags that confirm the bucket would not help.
		return fmt.Errorf("check the -storage settings; if %s is the right bucket, %w", t.Bucket, unfit)
	}
	return cmp.Or(unknown, unfit)
}

// recognise fails if the bucket is not the one that the backup's cluster used.
func (t *TakeOver) recognise(ctx context.Context, b backup.Backup) error {
	if t.recognised {
		return nil
	}
	// A deletion may have taken all the sampled blocks. Its record then shows that the backup's cluster has owned this bucket.
	apply, leave, err := readRecords(ctx, t.Bucket, t.LeaveOut)
	if err != nil {
		return err
	}
	maps.Copy(apply, leave)
	recorded := slices.ContainsFunc(slices.Collect(maps.Values(apply)), func(r backup.Record) bool { return r.Cluster == b.Cluster() })
	samples, err := b.OldestWaiting(ctx)
	if err != nil {
		return err
	}
	if len(samples) > 0 {
		if err := t.checkSamples(ctx, samples, "backup "+b.GetId()); err != nil && !recorded || t.recognised {
			return err
		}
	}
	record, err := t.owner(ctx)
	switch {
	case err != nil || record.ClusterID == "":
		return err
	case record.isOf(b.GetMap().GetCluster()) || slices.Contains(record.Predecessors, b.Cluster()):
		t.recognised = true
	case !t.DropAbsent || t.Supersede != record.ClusterID:
		// With the wrong bucket, the takeover would stop a live cluster. So the operator must name that cluster.
		return fmt.Errorf("%s belongs to cluster %.64q, but backup %s is of cluster %s: check the -storage settings; "+
			"if they are right and the owner is stopped permanently, add -drop-absent -supersede %.64q",
			t.Bucket, record.ClusterID, b.GetId(), b.Cluster(), record.ClusterID)
	}
	return nil
}

// checkIndex checks that this is the right bucket by looking for the objects of some indexed blocks. It is the last resort, because
// the index can be queried only after the backup is loaded.
func (t *TakeOver) checkIndex(ctx context.Context, index *Index) error {
	if t.recognised || t.DropAbsent {
		return nil
	}
	type sample struct {
		level    uint32
		location blockobject.Location
	}
	var all []sample
	for block, err := range index.Blocks(ctx) {
		if err != nil {
			return err
		}
		id, err := metastorev1.ParseID(block.GetId())
		if err != nil {
			return err
		}
		level := block.GetCompactionLevel()
		all = append(all, sample{level, blockobject.Of(blockobject.Tenant(block), block.GetShard(), level, id)})
		if len(all) == maxSampledBlocks {
			break
		}
	}
	if len(all) == 0 {
		return nil
	}
	// Prefer the oldest blocks of high compaction levels, because they are the most likely to be recognised in the bucket. Blocks of
	// high levels are the last to be compacted again. And when blocks are compacted, the result keeps the time of the oldest one.
	slices.SortFunc(all, func(a, b sample) int {
		return cmp.Or(cmp.Compare(b.level, a.level), a.location.ID.Compare(b.location.ID))
	})
	samples := make([]blockobject.Location, len(all))
	for i, s := range all {
		samples[i] = s.location
	}
	return t.checkSamples(ctx, samples, "the index")
}

func (t *TakeOver) checkSamples(ctx context.Context, samples []blockobject.Location, of string) error {
	known, err := rebuild.Recognises(ctx, t.Bucket, samples)
	if err != nil {
		return fmt.Errorf("the bucket cannot be listed: %w; see: skerry check bucket", err)
	}
	if !known {
		return t.wrongBucket("does not seem to be the bucket of " + of + ": it has neither the expected blocks nor blocks that were compacted from them")
	}
	t.recognised = true
	return nil
}

// checkHasBlocks fails if the bucket cannot be listed, or has no blocks.
func (t *TakeOver) checkHasBlocks(ctx context.Context) error {
	if !t.wanted() {
		return nil
	}
	for _, prefix := range []string{blockobject.SegmentPrefix, blockobject.BlockPrefix} {
		found, err := rebuild.HasAny(ctx, t.Bucket, prefix)
		if err != nil {
			return fmt.Errorf("the bucket cannot be listed: %w; see: skerry check bucket", err)
		}
		if found {
			return nil
		}
	}
	return t.wrongBucket("has no blocks")
}

func (t *TakeOver) wrongBucket(why string) error {
	if t.DropAbsent {
		return nil
	}
	return fmt.Errorf("%s %s: check the -storage settings; if they are right and the blocks have expired, add -drop-absent", t.Bucket, why)
}
