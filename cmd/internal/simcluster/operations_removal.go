package simcluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/repair"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// removeBlock takes one of a tenant's blocks or segments out of the index with skerry block remove. In most cases the
// bucket first loses or damages the object. For a lost one the operator may use skerry check objects -drop-absent instead.
func (o *operation) removeBlock(ctx context.Context) error {
	block, err := o.removable(ctx)
	if err != nil {
		return err
	}
	name := objectOf(block)
	state := pick(o.random, []string{"intact", "intact", "lost", "lost", "cut", "garbled"})
	deletes := o.random.IntN(2) == 0
	o.model.touch(name, fmt.Sprintf("is given up (%s, -delete-object: %t)", state, deletes), func(x *object) {
		x.kept = x.kept || !deletes
		x.removing = time.Now()
		x.removed = time.Time{}
		x.giveUp()
		if state != "intact" {
			x.lose()
			o.model.bucket.spoil(name, damage(state, block))
		}
	})
	o.linger(ctx, 2*o.scale.query)
	list := &metastorev1.BlockList{Tenant: block.TenantName(), Shard: block.Shard, Blocks: []string{block.Id}}
	return o.repeat(ctx, func(c *cluster) error {
		call := time.Now()
		if state == "lost" && !deletes {
			_, _ = o.check(ctx, c, recovery.CheckOptions{DropAbsent: true}) // After a refusal, block remove takes the block out.
		}
		listed, err := ask(ctx, c.index.GetBlockMetadata, &metastorev1.GetBlockMetadataRequest{Blocks: list})
		if len(listed.GetBlocks()) == 0 {
			o.model.locked(func() {
				if o.model.incomplete(call) {
					err = errors.New("the index has not caught up")
				}
			})
			return err
		}
		_, err = repair.RemoveBlocks(ctx, o.commands(c), []*metastorev1.BlockList{list}, repair.RemoveOptions{DeleteObjects: deletes})
		if err == nil {
			o.model.touch(name, "is removed", func(x *object) { x.removed = time.Now() })
		}
		return err
	})
}

// removable picks a listed block of the operation's tenant, or now and then a segment without data of the steady tenants.
func (o *operation) removable(ctx context.Context) (*metastorev1.BlockMeta, error) {
	wantsSegment := o.random.IntN(3) == 0
	for range 10 {
		blocks, _ := o.queryBlocks(ctx, o.tenant) // Without a response there is nothing to remove.
		o.model.locked(func() {
			blocks = slices.DeleteFunc(blocks, func(b *metastorev1.BlockMeta) bool {
				data := o.model.objects[objectOf(b)].data.all()
				steady := slices.ContainsFunc(data, func(d *datum) bool { return d.Lane < steadyTenants })
				return steady || wantsSegment != (b.CompactionLevel == 0)
			})
		})
		if len(blocks) > 0 {
			return pick(o.random, blocks), nil
		}
		sleep(ctx, o.scale.segment)
	}
	return nil, errors.New("the tenant has no block")
}

// damage returns the argument of bucket.spoil. A cut object has no footer, and a garbled one has nothing else.
func damage(state string, block *metastorev1.BlockMeta) func([]byte) []byte {
	if state == "lost" {
		return nil
	}
	return func(content []byte) []byte {
		end := min(len(content), int(block.MetadataOffset))
		clear(content[:end])
		if state == "cut" {
			return content[:end]
		}
		return content
	}
}
