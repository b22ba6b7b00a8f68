// Package blockview converts block metadata to a readable form, with string references resolved, times as text, and label sets as
// maps.
//
// The package does not trust the metadata that a server sent. It reports references outside the string table and malformed label
// lists, and never follows them.
package blockview

import (
	"fmt"
	"time"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Block is the readable form of a block. The order of its fields is part of the JSON output format.
type Block struct {
	ID        string    `json:"id"`
	Tenant    string    `json:"tenant"`
	Shard     uint32    `json:"shard"`
	Level     uint32    `json:"level"`
	CreatedBy string    `json:"created_by"`
	MinTime   string    `json:"min_time"`
	MinTimeMS int64     `json:"min_time_ms"`
	MaxTime   string    `json:"max_time"`
	MaxTimeMS int64     `json:"max_time_ms"`
	Size      uint64    `json:"size"`
	Datasets  []Dataset `json:"datasets"`
}

// Dataset is the readable form of one dataset of a block.
type Dataset struct {
	Tenant    string   `json:"tenant"`
	Name      string   `json:"name"`
	Format    uint32   `json:"format"`
	MinTime   string   `json:"min_time"`
	MinTimeMS int64    `json:"min_time_ms"`
	MaxTime   string   `json:"max_time"`
	MaxTimeMS int64    `json:"max_time_ms"`
	Size      uint64   `json:"size"`
	Labels    []Labels `json:"labels"`
	// Fault describes a malformed label list. Labels then holds the sets that come before the malformed one.
	Fault string `json:"fault,omitempty"`
}

// Labels is one label set.
type Labels map[string]string

// New converts block metadata to a Block.
func New(block *metastorev1.BlockMeta) Block {
	table := stringTable(block.GetStringTable())
	view := Block{
		ID:        block.GetId(),
		Tenant:    table.at(block.GetTenant()),
		Shard:     block.GetShard(),
		Level:     block.GetCompactionLevel(),
		CreatedBy: table.at(block.GetCreatedBy()),
		MinTime:   Time(block.GetMinTime()),
		MinTimeMS: block.GetMinTime(),
		MaxTime:   Time(block.GetMaxTime()),
		MaxTimeMS: block.GetMaxTime(),
		Size:      block.GetSize(),
		Datasets:  make([]Dataset, 0, len(block.GetDatasets())),
	}
	for _, dataset := range block.GetDatasets() {
		view.Datasets = append(view.Datasets, newDataset(dataset, table))
	}
	return view
}

// NewList converts a list of blocks. The result is never nil.
func NewList(blocks []*metastorev1.BlockMeta) []Block {
	views := make([]Block, 0, len(blocks))
	for _, block := range blocks {
		views = append(views, New(block))
	}
	return views
}

func newDataset(dataset *metastorev1.Dataset, table stringTable) Dataset {
	labels, fault := table.labelSets(dataset.GetLabels())
	return Dataset{
		Tenant:    table.at(dataset.GetTenant()),
		Name:      table.at(dataset.GetName()),
		Format:    dataset.GetFormat(),
		MinTime:   Time(dataset.GetMinTime()),
		MinTimeMS: dataset.GetMinTime(),
		MaxTime:   Time(dataset.GetMaxTime()),
		MaxTimeMS: dataset.GetMaxTime(),
		Size:      dataset.GetSize(),
		Labels:    labels,
		Fault:     fault,
	}
}

// Time formats Unix milliseconds as RFC 3339 in UTC, with milliseconds.
func Time(ms int64) string {
	return time.UnixMilli(ms).UTC().Format("2006-01-02T15:04:05.000Z07:00")
}

type stringTable []string

// The method at returns the string that a reference points to. Reference 0 is the empty string, even if the table is empty.
func (t stringTable) at(ref int32) string {
	if ref >= 0 && int(ref) < len(t) {
		return t[ref]
	}
	if ref == 0 {
		return ""
	}
	return fmt.Sprintf("<string %d of %d>", ref, len(t))
}

// noLabels is shared by all empty label sets, so that a long list of empty sets takes little memory.
var noLabels = Labels{}

// labelSets parses a flattened label list, in which each set is a count of pairs followed by the pairs. Parsing stops at a set
// whose count exceeds the remaining data.
func (t stringTable) labelSets(refs []int32) (sets []Labels, fault string) {
	sets = []Labels{}
	for len(refs) > 0 {
		pairs, rest := refs[0], refs[1:]
		// Compare in 64 bits, so that a count near 2^31 cannot overflow.
		if pairs < 0 || 2*int64(pairs) > int64(len(rest)) {
			return sets, fmt.Sprintf("label set %d declares %d pairs, but only %d references follow", len(sets), pairs, len(rest))
		}
		if pairs == 0 {
			sets = append(sets, noLabels)
			refs = rest
			continue
		}
		set := Labels{} // not preallocated: the count is untrusted, and all pairs may have the same name
		for i := int32(0); i < 2*pairs; i += 2 {
			set[t.at(rest[i])] = t.at(rest[i+1])
		}
		sets = append(sets, set)
		refs = rest[2*pairs:]
	}
	return sets, ""
}
