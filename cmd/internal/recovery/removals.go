package recovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// Removal is a block that an operator takes out of the index.
type Removal struct {
	Object  string `json:"object"`
	Bytes   uint64 `json:"bytes"`
	Removed bool   `json:"removed"`
	// State says whether the object exists, has its size and has a readable footer.
	State string `json:"state,omitempty"`
	// Rebuild says whether a rebuild would add the block again, and why.
	Rebuild string `json:"rebuild,omitempty"`

	tenant   string
	location blockobject.Location
	cause    nodev1.RemovalCause
}

// NewRemoval returns the removal of an indexed block.
func NewRemoval(block *metastorev1.BlockMeta) *Removal {
	id, _ := metastorev1.ParseID(block.GetId()) // The index has no block with an invalid id.
	tenant := blockobject.Tenant(block)
	at := blockobject.Of(tenant, block.GetShard(), block.GetCompactionLevel(), id)
	return &Removal{Object: at.Name(), Bytes: block.GetSize(), tenant: tenant, location: at, cause: nodev1.RemovalCause_REMOVAL_CAUSE_GIVEN_UP}
}

// NoteOverlap changes the cause of a removal if another indexed block lies within the block's times, or around them. It may
// then have the same profiles, and a later scan must not leave it out as a source of the removed block.
func (i *Index) NoteOverlap(ctx context.Context, r *Removal, block *metastorev1.BlockMeta) error {
	if r.tenant == "" {
		return nil
	}
	request := &metastorev1.QueryMetadataRequest{TenantId: []string{r.tenant}, StartTime: block.MinTime, EndTime: block.MaxTime, Query: "{}"}
	response, err := ask(ctx, i.client, i.queries.QueryMetadata, request)
	if _, tooLarge := invalidArgument(err); tooLarge { // A block with a wrong date must stay removable.
		r.cause = nodev1.RemovalCause_REMOVAL_CAUSE_OVERLAPPING
		return nil
	}
	for _, other := range response.GetBlocks() {
		within := slices.ContainsFunc(other.Datasets, func(d *metastorev1.Dataset) bool {
			return d.MinTime >= block.MinTime && d.MaxTime <= block.MaxTime
		})
		around := other.MinTime <= block.MinTime && other.MaxTime >= block.MaxTime
		if other.Shard == block.Shard && other.Id != block.Id && (within || around) {
			r.cause = nodev1.RemovalCause_REMOVAL_CAUSE_OVERLAPPING
		}
	}
	return err
}

// TakeOut removes blocks from the index, and marks them as removed. It fails if any block stays.
func (i *Index) TakeOut(ctx context.Context, all []*Removal, deleteObjects bool) error {
	method := i.operator.Admin.ForgetBlocks
	if deleteObjects {
		method = i.operator.Admin.RemoveBlocks
	}
	var stayed []string
	for _, r := range all {
		blocks := &raftlogv1.RemoveBlocks{Tenant: r.tenant, Shard: r.location.Shard, Blocks: []string{r.location.ID.String()}}
		request := &adminv1.RemoveBlocksRequest{Blocks: blocks, Cause: r.cause}
		answer, err := ask(ctx, i.operator.Client, method, request)
		if err != nil {
			return err
		}
		if why := answer.GetUnrecorded(); why != "" && !deleteObjects {
			r.Rebuild = "yes, while the object exists: the removal is not recorded, because " + why
		}
		i.warnUnrecorded(answer)
		r.Removed = len(answer.GetOutcome().GetRemoved()) > 0
		if !r.Removed {
			stayed = append(stayed, r.Object)
		}
	}
	if len(stayed) > 0 {
		return fmt.Errorf("%d of %d blocks were not removed, such as %s: a compaction job or a transfer is using them, or they have just left the index; "+
			"repeat the command for them in a minute or two; see: skerry compaction jobs", len(stayed), len(all), stayed[0])
	}
	return nil
}

// warnUnrecorded says once if removals get no record.
func (i *Index) warnUnrecorded(response *adminv1.RemoveBlocksResponse) {
	if why := response.GetUnrecorded(); why != "" && !i.unrecorded {
		i.unrecorded = true
		i.client.Progress.Warn("note: removals are not recorded in the bucket, because " + why +
			", so a restore or rebuild may add the blocks again")
	}
}

// census counts the indexed blocks that a check has examined, and those without an object, by folder: segments/, blocks/ and each shard below them.
type census map[string]struct {
	all, absent          int
	newest, newestAbsent string // These are ids, which sort by time.
}

func (c census) note(f rebuild.Finding) {
	if f.Verdict != rebuild.Indexed && f.Verdict != rebuild.Resized && f.Verdict != rebuild.Absent {
		return
	}
	parts := strings.Split(f.Object, "/") // A name starts with the kind and the shard, and ends with the id and the file.
	for _, folder := range []string{parts[0] + "/", parts[0] + "/" + parts[1] + "/"} {
		n, id := c[folder], parts[len(parts)-2]
		n.all, n.newest = n.all+1, max(n.newest, id)
		if f.Verdict == rebuild.Absent {
			n.absent, n.newestAbsent = n.absent+1, max(n.newestAbsent, id)
		}
		c[folder] = n
	}
}

// check fails if a folder lacks most of its objects, as if unmounted, or lacks the newest one, as a lagging copy of the bucket
// would. A shard's folder is not judged by a single absent object.
func (c census) check() error {
	for _, folder := range slices.Sorted(maps.Keys(c)) {
		n, isKind := c[folder], strings.Count(folder, "/") == 1
		if 2*n.absent > n.all && (isKind || n.absent > 1) {
			return fmt.Errorf("it lacks %d of the %d indexed objects in %s", n.absent, n.all, folder)
		}
		if isKind && n.newestAbsent == n.newest {
			return fmt.Errorf("like a replica or a snapshot, it lacks the newest indexed object in %s, that of block %s", folder, n.newest)
		}
	}
	return nil
}

// dropAbsent removes the blocks that a check has found without an object, and updates the report. A wrong or unmounted bucket lacks
// objects too. So the bucket must pass census.check, and its owner record must still name this cluster after the scan.
func (r *ScanReport) dropAbsent(ctx context.Context, index *Index, bucket objects.Bucket, absent []*Removal, folders census, dryRun bool) error {
	const advice = "nothing was removed: check that the -storage settings, with the prefix, are Pyroscope's, and check the mount"
	if err := folders.check(); err != nil {
		return fmt.Errorf("%s looks unmounted or wrong: %w; %s; if the objects are really lost, remove each: "+
			"skerry block remove -dry-run OBJECT", bucket, err, advice)
	}
	for _, a := range absent {
		if _, err := bucket.Attributes(ctx, a.Object); !errors.Is(err, objects.ErrNotFound) && !errors.Is(err, objects.ErrName) {
			return errors.Join(fmt.Errorf("%s was absent during the scan, but a second request does not confirm that; %s", a.Object, advice), err)
		}
	}
	record, err := (&TakeOver{Bucket: bucket}).owner(ctx)
	if err != nil {
		return err
	}
	m, err := index.operator.Map(ctx)
	if err != nil {
		return err
	}
	if record.Mirror || record.ClusterID != m.GetCluster().GetClusterId() {
		return fmt.Errorf("%s looks unmounted or wrong: it has no %s that names this cluster; %s; see: skerry doctor", bucket, ownerRecordName, advice)
	}
	if !dryRun {
		err = index.TakeOut(ctx, absent, false)
	}
	for _, a := range absent {
		r.Droppable, r.DroppableBytes = r.Droppable+1, r.DroppableBytes+a.Bytes
		if a.Removed {
			r.rejudge(a.Object, rebuild.Absent, rebuild.Dropped)
		}
	}
	return err
}
