package rebuild

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// entries is a set of objects, by shard and folder. A folder is a location without an id. An object takes about 30 bytes.
type entries map[uint32]map[blockobject.Location]map[ulid.ULID]struct{}

func folderOf(at blockobject.Location) blockobject.Location {
	at.ID = ulid.ULID{}
	return at
}

func (e entries) has(at blockobject.Location) bool {
	_, found := e[at.Shard][folderOf(at)][at.ID]
	return found
}

func (e entries) add(at blockobject.Location) {
	if e[at.Shard] == nil {
		e[at.Shard] = map[blockobject.Location]map[ulid.ULID]struct{}{}
	}
	if e[at.Shard][folderOf(at)] == nil {
		e[at.Shard][folderOf(at)] = map[ulid.ULID]struct{}{}
	}
	e[at.Shard][folderOf(at)][at.ID] = struct{}{}
}

// listEntries records the object location and tenant of each indexed block. It runs before the bucket is listed, so the object of
// every recorded block was written before the bucket listing starts.
//
// Looking up the listed objects is not enough while compaction runs. A result may be too new for the listing while its sources have
// already left the index. Their data would seem to be missing, and the result of a failed job would be added in its place.
func (r *run) listEntries(ctx context.Context) error {
	r.entries, r.owners = entries{}, map[blockobject.Location]string{}
	catalog, lists := r.index.(Catalog)
	if !lists {
		return nil
	}
	for block, err := range catalog.Blocks(ctx) {
		if err != nil {
			return err
		}
		id, err := metastorev1.ParseID(block.Id)
		if err != nil {
			return err
		}
		r.update(func(c *Counts) { c.Entries++ })
		tenant := blockobject.Tenant(block)
		at := blockobject.Of(tenant, block.Shard, block.CompactionLevel, id)
		if at.Kind == blockobject.Segment && tenant != "" {
			r.owners[at] = tenant
		}
		r.entries.add(at)
	}
	return nil
}

// unlisted checks, object by object, the shard's indexed blocks that the bucket's listing has not shown. Listings may lag, and they miss
// tenants whose name contains a slash. It returns the objects that exist, and the selected blocks that are still indexed but have no object.
func (r *run) unlisted(ctx context.Context, shard uint32, listed []*object) (existing, absent []*object, err error) {
	shown := map[blockobject.Location]bool{}
	for _, o := range listed {
		shown[o.location] = true
	}
	byTenant := map[string][]*object{}
	for at, ids := range r.entries[shard] {
		// In the order of their ids, the blocks of one lookup are in few index shards.
		for _, at.ID = range slices.SortedFunc(maps.Keys(ids), ulid.ULID.Compare) {
			if shown[at] {
				continue
			}
			o, tenant := &object{location: at, entry: objects.Entry{Name: at.Name()}}, at.Directory
			if at.Kind == blockobject.Segment {
				tenant = r.owners[at]
			}
			ofOtherTenant := r.options.Tenant != "" && tenant != "" && tenant != r.options.Tenant
			if !ofOtherTenant && (r.options.asked(o) || at.Kind == blockobject.Block) {
				byTenant[tenant] = append(byTenant[tenant], o)
			}
		}
	}
	for tenant, some := range byTenant {
		if err := each(ctx, r.options.Concurrency, some, r.stat); err != nil {
			return nil, nil, err
		}
		// Look the blocks up afterwards, because a block may have been compacted and its object deleted since it was recorded.
		if err := r.lookUp(ctx, tenant, shard, some); err != nil {
			return nil, nil, err
		}
		existing = append(existing, filter(some, func(o *object) bool { return !o.absent })...)
		absent = append(absent, filter(some, func(o *object) bool { return o.absent && o.indexed() && r.options.asked(o) })...)
	}
	return existing, absent, nil
}

func (r *run) stat(ctx context.Context, o *object) error {
	attributes, err := r.bucket.Attributes(ctx, o.entry.Name)
	o.entry.Size, o.entry.Modified = attributes.Size, attributes.Modified
	o.absent = errors.Is(err, objects.ErrNotFound) || errors.Is(err, objects.ErrName)
	if errors.Is(err, objects.ErrUnreadable) {
		o.storeErr = err
	}
	if o.absent || o.storeErr != nil {
		return nil
	}
	return err
}
