package pyroscopedb

import (
	"errors"
	"fmt"
	"time"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

var errRow = errors.New("corrupt row")

// resolver gives each block of a shard its own string table, in the order in which Pyroscope's producers fill it: tenant,
// creator, then each dataset's tenant, name and labels. It is not safe for concurrent use.
type resolver struct {
	table *stringTable
	// The field first maps each index in the shard's string table to the lowest index that holds the same string. The two indexes
	// differ only in a damaged table, because an intact table has no duplicates.
	first []int32
	// The field own maps a string's lowest index in the shard's table (see r.first) to its index in the current block's table. The
	// entry is 0 if the block has not used the string yet.
	own  []int32
	used []int32
}

func newResolver(table *stringTable) *resolver {
	r := &resolver{table: table, first: make([]int32, len(table.all)), own: make([]int32, len(table.all))}
	numbers := make(map[string]int32, len(table.all))
	for i, s := range table.all {
		number, known := numbers[s]
		if !known {
			number = int32(i)
			numbers[s] = number
		}
		r.first[i] = number
	}
	return r
}

// block decodes a row of a shard and checks that it belongs there.
func (r *resolver) block(key, value []byte, place Place) (*metastorev1.BlockMeta, error) {
	id, err := metastorev1.ParseID(string(key))
	if err != nil {
		return nil, fmt.Errorf("%w: its key: %w", errRow, err)
	}
	block := &metastorev1.BlockMeta{}
	if err := block.UnmarshalVT(value); err != nil {
		return nil, fmt.Errorf("%w: not a block's metadata: %w", errRow, err)
	}
	if block.GetId() != string(key) {
		return nil, fmt.Errorf("%w: the row holds block %.64q, which does not match the row's key", errRow, block.GetId())
	}
	if block.GetShard() != place.Shard {
		return nil, fmt.Errorf("%w: the block's metadata has shard %d, which does not match where the row is stored", errRow, block.GetShard())
	}
	if at := time.UnixMilli(int64(id.Time())); at.Before(place.Start) || !at.Before(place.Start.Add(place.Duration)) {
		return nil, fmt.Errorf("%w: the block was created at %s, which is outside its partition's time range", errRow, at.UTC().Format(time.RFC3339))
	}
	// A block normally refers to the shard's string table. If it was stored with a table of its own, use that one.
	strings := r
	if own := block.GetStringTable(); len(own) > 1 {
		strings = newResolver(&stringTable{all: own})
	}
	if err := strings.resolve(block); err != nil {
		return nil, err
	}
	if err := metastorev1.ValidateBlock(block); err != nil {
		return nil, fmt.Errorf("%w: %w", errRow, err)
	}
	if err := metastorev1.CheckLimits(block); err != nil {
		return nil, fmt.Errorf("%w: %w", errRow, err)
	}
	if tenant := block.TenantName(); tenant != place.Directory && (tenant != "" || place.Directory != anonymous) {
		return nil, fmt.Errorf("%w: the block's metadata has tenant %.64q, which does not match where the row is stored", errRow, tenant)
	}
	return block, nil
}

// resolve replaces a block's references into the shard's string table with references into a table of its own.
func (r *resolver) resolve(block *metastorev1.BlockMeta) error {
	if err := metastorev1.CheckRefs(block, len(r.table.all)); err != nil {
		if r.table.fault != nil {
			err = fmt.Errorf("%w (%w)", err, r.table.fault)
		}
		return fmt.Errorf("%w: %w", errRow, err)
	}
	block.Tenant, block.CreatedBy = r.ref(block.GetTenant()), r.ref(block.GetCreatedBy())
	for _, dataset := range block.GetDatasets() {
		dataset.Tenant, dataset.Name = r.ref(dataset.GetTenant()), r.ref(dataset.GetName())
		for at := 0; at < len(dataset.Labels); {
			refs := int(2 * dataset.Labels[at]) // checked above
			for i := at + 1; i <= at+refs; i++ {
				dataset.Labels[i] = r.ref(dataset.Labels[i])
			}
			at += 1 + refs
		}
	}
	block.StringTable = make([]string, 1, 1+len(r.used))
	for _, shared := range r.used {
		block.StringTable = append(block.StringTable, r.table.all[shared])
		r.own[shared] = 0
	}
	r.used = r.used[:0]
	return nil
}

func (r *resolver) ref(shared int32) int32 {
	shared = r.first[shared]
	if shared == 0 {
		return 0
	}
	if r.own[shared] == 0 {
		r.used = append(r.used, shared)
		r.own[shared] = int32(len(r.used))
	}
	return r.own[shared]
}
