package statemachine

import (
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
)

// This file lists in a tombstone which services its objects hold. A deletion then waits only for its own objects, and
// not for every object that is older than its cutoff (invariant done-stays-done).

// listedBlocksMax bounds the blocks that are read to list the services of a whole index shard.
const listedBlocksMax = 1000

func serviceChecksum(tenant, service string) uint32 {
	return crc32.ChecksumIEEE([]byte(tenant + "\x00" + service))
}

// windowChecksum says that an object has the service of a deletion, inside or outside its window.
func windowChecksum(s *raftlogv1.DeletedService, inside bool) uint32 {
	return serviceChecksum(s.Tenant, fmt.Sprint(s.Service, "\x00", s.From, s.To, s.Until, inside))
}

// mayHold reports whether a tombstone's list of services allows for a deletion's data. A list from before the deletion
// says nothing about its window.
func mayHold(t *raftlogv1.Tombstone, s *raftlogv1.DeletedService) bool {
	lists := func(sum uint32) bool {
		_, found := slices.BinarySearch(t.GetServices(), sum)
		return found
	}
	outside := !s.Window().Whole() && lists(windowChecksum(s, false)) && !lists(windowChecksum(s, true))
	return s.Service == "" || len(t.GetServices()) == 0 || lists(serviceChecksum(s.Tenant, s.Service)) && !outside
}

// listsServices reports whether a block may be older than the deletion of a service. Other blocks are not read.
func (u *update) listsServices(tenant string, created uint64) bool {
	return created <= u.lastCutoff && clusterv1.FeatureFinishedDeletions.In(u.header.format) && u.services.Covers(tenant, created)
}

// noteLeaving remembers the services of a block that is about to be removed.
func (u *update) noteLeaving(key index.ShardKey, id ulid.ULID) error {
	// Segments are many, and their jobs end at cutoffs. A tenant's blocks of one partition may share a tombstone.
	created := key.Partition * 1000
	if key.Tenant == "" {
		created = id.Time()
	}
	if !u.listsServices(key.Tenant, created) {
		return nil
	}
	block, err := u.storedBlock(key, id)
	if block != nil {
		u.noteServices(block)
	}
	return err
}

func (u *update) noteServices(block *metastorev1.BlockMeta) {
	if u.leaving == nil {
		u.leaving = map[string][]uint32{}
	}
	for _, d := range block.GetDatasets() {
		tenant, service := block.StringAt(d.GetTenant()), block.StringAt(d.GetName())
		sums := append(u.leaving[block.GetId()], serviceChecksum(tenant, service))
		for _, s := range u.services[tenant][service] {
			if !s.Window().Whole() {
				sums = append(sums, windowChecksum(s, s.Hides(block, d)))
			}
		}
		u.leaving[block.GetId()] = sums
	}
}

// noteDiscarded remembers the services of a job's result that is not stored.
func (u *update) noteDiscarded(block *metastorev1.BlockMeta) error {
	if !u.listsServices(block.TenantName(), ulid.MustParse(block.GetId()).Time()) {
		return nil
	}
	whole, err := u.blocks.Whole(block)
	u.noteServices(whole)
	return err
}

// noteShardLeaving calls noteLeaving for all blocks of an index shard, and returns their services, or nil if unknown.
func (u *update) noteShardLeaving(key index.ShardKey) ([]uint32, error) {
	if !u.listsServices(key.Tenant, key.Partition*1000) {
		return nil, nil
	}
	blocks, err := u.index.List(key)
	if len(blocks) > listedBlocksMax || err != nil {
		return nil, err
	}
	var ids []string
	for _, block := range blocks {
		if err := u.noteLeaving(key, block.ID); err != nil {
			return nil, err
		}
		ids = append(ids, block.ID.String())
	}
	return u.servicesOf(ids), nil
}

// servicesOf returns the services of removed blocks, or nil unless those of all blocks are known.
func (u *update) servicesOf(ids []string) []uint32 {
	sums := []uint32{0} // so that a known list is never empty
	for _, id := range ids {
		if u.leaving[id] == nil {
			return nil
		}
		sums = append(sums, u.leaving[id]...)
	}
	slices.Sort(sums)
	return slices.Compact(sums)
}
