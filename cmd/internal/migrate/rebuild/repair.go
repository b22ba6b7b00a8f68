package rebuild

import (
	"context"
	"maps"
	"slices"

	"github.com/skerrydb/skerry/proto/blockobject"
)

// Repeat is an indexed block, all of whose profiles are in others of the same shard, of its
// level or higher ones.
type Repeat struct {
	Shard  uint32
	Object string
	Block  Ref
	In     []Ref
}

// Ref names a block of a shard.
type Ref struct {
	Tenant string // empty for segments
	ID     string
}

func refOf(o *object) Ref { return Ref{blockobject.Tenant(o.block), o.block.Id} }

func repeatOf(o *object, in []*object) Repeat {
	repeat := Repeat{Shard: o.block.Shard, Object: o.entry.Name, Block: refOf(o)}
	for _, holder := range in {
		repeat.In = append(repeat.In, refOf(holder))
	}
	return repeat
}

// doubled tells of a block that can be removed.
func (r *run) doubled(repeat Repeat) {
	if r.options.Doubled == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.options.Doubled(repeat)
}

// holds tells whether the block and all that hold its profiles are indexed beside each
// other. Those of several tenants are not looked up at one moment, and compaction may
// replace blocks meanwhile. So the block is looked up first: had it been made of the others,
// they would be gone by then. And had they been made of it, it would be gone, as they were
// seen before.
func (r Repeat) holds(ctx context.Context, index Index) (bool, error) {
	byTenant := map[string][]string{}
	for _, ref := range r.In {
		byTenant[ref.Tenant] = append(byTenant[ref.Tenant], ref.ID)
	}
	there, err := allThere(ctx, index, r.Block.Tenant, r.Shard, append(byTenant[r.Block.Tenant], r.Block.ID))
	delete(byTenant, r.Block.Tenant)
	for _, tenant := range slices.Sorted(maps.Keys(byTenant)) {
		if there && err == nil {
			there, err = allThere(ctx, index, tenant, r.Shard, byTenant[tenant])
		}
	}
	return there && err == nil, err
}

// allThere tells whether the index has all of some blocks at one moment: more than one
// lookup takes are said not to be there.
func allThere(ctx context.Context, index Index, tenant string, shard uint32, ids []string) (bool, error) {
	if len(ids) > LookupMax {
		return false, nil
	}
	known, err := index.Lookup(ctx, tenant, shard, ids)
	found := map[string]bool{}
	for _, block := range known {
		found[block.Id] = true
	}
	return !slices.ContainsFunc(ids, func(id string) bool { return !found[id] }), err
}

// Remover is an index from which single blocks can be removed.
type Remover interface {
	Index
	// Remove takes a block out of the index, and has its object deleted. It reports
	// false if there is no such block.
	Remove(ctx context.Context, shard uint32, block Ref) (bool, error)
}

// Remove removes a block that counts twice. It reports false, and removes nothing, unless
// all that hold its profiles are still indexed beside it: what became of them since is for
// another check to say.
func Remove(ctx context.Context, index Remover, repeat Repeat) (bool, error) {
	if there, err := repeat.holds(ctx, index); err != nil || !there {
		return false, err
	}
	return index.Remove(ctx, repeat.Shard, repeat.Block)
}
