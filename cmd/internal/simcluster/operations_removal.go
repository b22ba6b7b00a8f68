package simcluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// removeBlock takes one of a tenant's blocks out of the index with skerry block remove. In half of the cases it first deletes the
// object, and may then use skerry check objects -drop-absent instead.
func (o *operation) removeBlock(ctx context.Context) error {
	o.touched = 1 << o.tenant.lane
	blocks, _ := o.queryBlocks(ctx, o.tenant) // Without a response there is nothing to remove.
	blocks = slices.DeleteFunc(blocks, func(b *metastorev1.BlockMeta) bool { return b.CompactionLevel == 0 })
	if len(blocks) == 0 {
		return errors.New("the tenant has no block")
	}
	block, lost, deletes := pick(o.random, blocks), o.random.IntN(2) == 0, o.random.IntN(2) == 0
	o.model.touch(objectOf(block), fmt.Sprintf("is given up (lost: %t, -delete-object: %t)", lost, deletes), func(x *object) { x.giveUp(lost, !deletes) })
	if lost {
		_ = o.objects.Delete(ctx, objectOf(block)) // If the object stays, block remove takes the block out.
	}
	list := &metastorev1.BlockList{Tenant: o.tenant.name, Shard: block.Shard, Blocks: []string{block.Id}}
	return o.repeat(ctx, func(c *cluster) error {
		call := time.Now()
		if lost && !deletes {
			_, _ = o.check(ctx, c, recovery.CheckOptions{DropAbsent: true}) // After a refusal, block remove takes the block out.
		}
		listed, err := ask(ctx, c.index.GetBlockMetadata, &metastorev1.GetBlockMetadataRequest{Blocks: list})
		if len(listed.GetBlocks()) == 0 {
			return err
		}
		_, err = o.commands(c).RemoveBlocks(ctx, []*metastorev1.BlockList{list}, recovery.RemoveOptions{DeleteObjects: deletes})
		if err == nil {
			o.model.touch(objectOf(block), "is removed", func(x *object) { x.removing, x.removed = call, time.Now() })
		}
		return err
	})
}
