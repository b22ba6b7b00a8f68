// Package repair makes the corrections of a running cluster's index that an operator chooses: it removes single blocks,
// and undoes retention. Like package recovery, whose client it uses, it has no flags and prints nothing.
package repair

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/internal/findingcode"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
)

// RemoveOptions configure RemoveBlocks.
type RemoveOptions struct {
	DeleteObjects, DryRun bool
	// Bucket is read to report the state of each object, and whether a rebuild would add its block again. It may be nil.
	Bucket objects.Bucket
}

// RemoveBlocks takes blocks out of the index. It changes nothing unless each is in the index, or was removed before.
func RemoveBlocks(
	ctx context.Context, c *recovery.Client, lists []*metastorev1.BlockList, o RemoveOptions,
) ([]*recovery.Removal, error) {
	conn, err := c.Dial(c.Addr)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	index, seen := recovery.NewIndex(c, conn, ""), map[string]bool{}
	if err := checkSettings(ctx, c, adminv1.NewAdminServiceClient(conn)); err != nil {
		return nil, operation.NothingChanged(err)
	}
	all := []*recovery.Removal{}
	for _, list := range lists {
		for _, id := range list.GetBlocks() {
			found, err := index.Lookup(ctx, list.GetTenant(), list.GetShard(), []string{id})
			if err != nil {
				return nil, err
			}
			if len(found) == 0 && o.removedBefore(ctx, list, id) {
				c.Progress.Warn("nothing to do for block " + id + ": it was removed already")
				continue
			}
			if len(found) == 0 {
				return nil, fmt.Errorf("the index has no block %s of tenant %q in shard %d; nothing was changed: "+
					"check the name, or -tenant and -shard; the block may have been compacted or removed", id, list.GetTenant(), list.GetShard())
			}
			r := recovery.NewRemoval(found[0])
			if err := examine(ctx, r, o.Bucket); err != nil {
				return nil, fmt.Errorf("%s cannot be read: %w; nothing was changed; see: skerry check bucket", r.Object, err)
			}
			if err := index.NoteOverlap(ctx, r, found[0]); err != nil {
				return nil, operation.NothingChanged(err)
			}
			if o.DeleteObjects {
				r.Rebuild = "no: the object gets a tombstone"
			}
			if !seen[r.Object] {
				all, seen[r.Object] = append(all, r), true
			}
		}
	}
	if o.DryRun {
		return all, nil
	}
	return all, index.TakeOut(ctx, all, o.DeleteObjects)
}

// removedBefore reports whether the bucket has the record of a removal that did what the options ask for.
func (o RemoveOptions) removedBefore(ctx context.Context, list *metastorev1.BlockList, id string) bool {
	if o.Bucket == nil {
		return false
	}
	removals, _ := recovery.RemovalsIn(o.Bucket, nil)(ctx) // Without the records, the block is reported as unknown.
	return slices.ContainsFunc(slices.Collect(maps.Values(removals)), func(r *backup.Removal) bool {
		return r.Block == id && r.Tenant == list.GetTenant() && r.Shard == list.GetShard() && !(o.DeleteObjects && r.ObjectKept)
	})
}

// checkSettings fails while a node looks for objects in the wrong place, because healthy blocks then seem to be lost.
func checkSettings(ctx context.Context, c *recovery.Client, admin adminv1.AdminServiceClient) error {
	// A removal needs no directory, so it goes on if this call fails.
	state, _ := operation.Call(ctx, c.Addr, c.Timeout, admin.ClusterState, &adminv1.ClusterStateRequest{})
	for _, f := range state.GetState().GetFindings() {
		if f.GetCode() == findingcode.BucketDiffers {
			return fmt.Errorf("%s: %s, so healthy blocks may look lost; correct that first, see: skerry doctor", f.GetSubject(), f.GetCause())
		}
	}
	return nil
}

// examine sets State and Rebuild. A rebuild needs only the object's footer.
func examine(ctx context.Context, r *recovery.Removal, bucket objects.Bucket) error {
	if bucket == nil {
		r.State, r.Rebuild = "not read: add the -storage settings", "only with -leave-out, or if the nodes have no bucket"
		return nil
	}
	object, err := bucket.Attributes(ctx, r.Object)
	if err == nil {
		_, err = blockobject.Read(ctx, bucket, r.Object)
	}
	size := fmt.Sprintf("%d of %d bytes", object.Size, r.Bytes)
	switch {
	case errors.Is(err, objects.ErrNotFound), errors.Is(err, objects.ErrName):
		r.State, r.Rebuild = "absent", "no: the bucket does not have the object"
	case errors.Is(err, objects.ErrUnreadable):
		r.State, r.Rebuild = "unreadable: "+err.Error(), "only with -leave-out, or if the nodes have no bucket"
	case errors.Is(err, blockobject.ErrFooter):
		r.State, r.Rebuild = size+", corrupt footer", "no: the footer is corrupt"
	default:
		r.State, r.Rebuild = size+", readable footer", "only with -leave-out, or if the nodes have no bucket"
		return err
	}
	return nil
}
