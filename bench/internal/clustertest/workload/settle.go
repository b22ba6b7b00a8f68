package workload

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

// Settle checks that a healed cluster works: adds to every tenant and shard, and queries for all data, must succeed within the
// timeout. Its calls are recorded in the history, so check the history afterwards.
func (w *Workload) Settle(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	additions := w.everywhere()
	if err := w.all(ctx, len(additions), func(ctx context.Context, c *client, i int) error {
		if err := c.add(ctx, additions[i]); err != nil {
			return fmt.Errorf("add to shard %d of %q: %w", additions[i].block.GetShard(), additions[i].block.TenantName(), err)
		}
		return nil
	}); err != nil {
		return err
	}
	return w.all(ctx, 2*w.options.Tenants, func(ctx context.Context, c *client, i int) error {
		if err := c.query(ctx, []uint32{uint32(i)}, scope{0, c.begun(uint32(i)) + newest}); err != nil {
			return fmt.Errorf("query all data of %s: %w", tenantName(uint32(i)), err)
		}
		return nil
	})
}

// everywhere returns new blocks for every tenant and shard.
func (w *Workload) everywhere() (additions []*addition) {
	for range w.options.Shards {
		additions = append(additions, w.segment(w.segments.Add(1)-1))
		for tenant := range w.blocks {
			additions = append(additions, w.tenantBlock(uint32(w.options.Tenants+tenant), w.blocks[tenant].Add(1)-1))
		}
	}
	return additions
}

// all runs the given number of tasks concurrently, and retries each until it succeeds. If the context ends first, it returns the last
// error of a task that never succeeded.
func (w *Workload) all(ctx context.Context, count int, do func(context.Context, *client, int) error) error {
	failures := make([]error, count)
	var clients sync.WaitGroup
	for i := range count {
		c := &client{Workload: w, random: rand.New(rand.NewPCG(w.options.Seed, 4<<32|uint64(i)))}
		clients.Go(func() {
			for {
				err := do(ctx, c, i)
				if err == nil {
					failures[i] = nil
					return
				}
				if ctx.Err() == nil || failures[i] == nil {
					failures[i] = err // prefer a real error to the context's cancellation
				}
				if ctx.Err() != nil {
					return
				}
				c.pause(ctx, w.options.Pace)
			}
		})
	}
	clients.Wait()
	return cmp.Or(failures...)
}
