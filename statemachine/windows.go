package statemachine

import (
	"context"
	"slices"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/deletions"
)

// This file keeps compaction from moving data into or out of a deletion's window (invariant windows-hold). "Removing
// data" in DESIGN.md has a worked example.

// WindowsOf returns the windows that apply to a tenant's blocks from a creation time on. The empty tenant stands for
// segments.
func (v View) WindowsOf(tenant string, created uint64) (raftlogv1.Windows, error) {
	var f deletions.Filter
	var err error
	if tenant == "" {
		f, err = v.memory.hiddenInSegments(v.tx, v.Applied, created)
	} else {
		err = f.Read(v.tx, ofTenants, tenant)
	}
	return f.Services.Windows(created), err
}

// Classes returns the class of each block by id; see raftlogv1.Windows. It reads no block unless a window applies.
func (v View) Classes(tenant string, shard uint32, blocks []string) (map[string]string, error) {
	windows, err := v.WindowsOf(tenant, createdAt(slices.Min(blocks)))
	if len(windows) == 0 || err != nil {
		return nil, err
	}
	q := GetBlocks{Tenant: tenant, Shard: shard, Deleted: true}
	if q.IDs, err = parseIDs(blocks); err != nil {
		return nil, err
	}
	keyspace, point := clusterv1.BlockPoint(tenant, shard)
	owned := v.rangesIn(&clusterv1.RangeRef{Keyspace: keyspace, Lo: point, Hi: point + 1})
	reader, err := newView(v.tx, v.memory)
	if len(owned) == 0 || err != nil {
		return nil, err
	}
	q.Range = owned[0]
	classes := map[string]string{}
	return classes, reader.blocks(context.Background()).byID(q, func(encoded []byte) error {
		block, err := metastorev1.DecodeBlock(encoded)
		classes[block.GetId()] = windows.Class(func(of string) raftlogv1.Window { return raftlogv1.RangeOf(block, of) })
		return err
	})
}

// crossesWindow reports whether a job's results would hide a dataset that its source shows, or show one that it hides.
// That can happen only to a job that was already running when a window was deleted.
func (u *update) crossesWindow(
	job *raftlogv1.CompactionJob, sources []ulid.ULID, results []*metastorev1.BlockMeta,
) (bool, error) {
	if !clusterv1.FeatureDeletionWindows.In(u.header.format) || len(sources) == 0 {
		return false, nil
	}
	oldest := slices.MinFunc(sources, ulid.ULID.Compare).Time()
	keyspace, _ := clusterv1.BlockPoint(job.GetTenant(), job.GetShard())
	var f deletions.Filter // The planner reads the same rows, so its next job passes this check.
	hidden := map[[2]string]bool{}
	for _, result := range results {
		if oldest > u.lastCutoff || !u.services.Covers(result.TenantName(), oldest) {
			continue
		}
		err := f.Read(u.tx, keyspace, result.TenantName())
		if err == nil {
			result, err = u.blocks.Whole(result)
		}
		if err != nil {
			return false, err
		}
		for _, d := range result.GetDatasets() {
			hidden[serviceOf(result, d)] = f.Services.Hides(result, d)
		}
	}
	if len(f.Services.Windows(oldest)) == 0 {
		return false, nil
	}
	for _, id := range sources {
		source, err := u.storedBlock(index.KeyOf(id, job.GetTenant(), job.GetShard()), id)
		if err != nil {
			return false, err
		}
		for _, d := range source.GetDatasets() {
			if inResult, copied := hidden[serviceOf(source, d)]; copied && inResult != f.Services.Hides(source, d) {
				return true, nil
			}
		}
	}
	return false, nil
}

// serviceOf returns the tenant and the service of a dataset.
func serviceOf(block *metastorev1.BlockMeta, d *metastorev1.Dataset) [2]string {
	return [2]string{block.StringAt(d.GetTenant()), block.StringAt(d.GetName())}
}
