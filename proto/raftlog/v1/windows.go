package raftlogv1

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Window is a time range in Unix milliseconds, including both ends. A deletion with the zero Window covers all time.
type Window struct {
	From int64 `json:"from,omitempty"`
	To   int64 `json:"to,omitempty"`
}

// WindowOf returns the window that overlaps the same blocks as a range of finer times. If the range lies between two
// milliseconds, From is To+1, and only blocks that include both overlap it.
func WindowOf(from, to time.Time) Window {
	return Window{from.Add(time.Millisecond - 1).UnixMilli(), to.UnixMilli()}
}

// Whole reports whether the window stands for all time.
func (w Window) Whole() bool { return w == Window{} }

// Compare sorts windows by their start, and then by their end.
func (w Window) Compare(other Window) int {
	return cmp.Or(cmp.Compare(w.From, other.From), cmp.Compare(w.To, other.To))
}

// Describe puts both ends into a format with two verbs. It returns "" for the whole time.
func (w Window) Describe(format string) string {
	const layout = "2006-01-02T15:04:05.000Z"
	if w.Whole() {
		return ""
	}
	return fmt.Sprintf(format, time.UnixMilli(w.From).UTC().Format(layout), time.UnixMilli(w.To).UTC().Format(layout))
}

// side says where a block's time range lies: '<' before the window, '>' after it, and '=' if they overlap.
func (w Window) side(block Window) byte {
	switch {
	case block.To < w.From:
		return '<'
	case block.From > w.To:
		return '>'
	}
	return '='
}

// RangeOf returns the time range by which a window judges a tenant's datasets in a block. As in Pyroscope, it is that
// of the block, and not of one dataset. A segment is judged like the block that it alone would give the tenant.
//
// If a segment has no data of the tenant, its creation stands in, so that it gets the class of its neighbours.
func RangeOf(block *metastorev1.BlockMeta, tenant string) Window {
	if block.TenantName() != "" {
		return Window{block.GetMinTime(), block.GetMaxTime()}
	}
	all := Window{math.MaxInt64, math.MinInt64}
	for _, d := range block.GetDatasets() {
		if block.StringAt(d.GetTenant()) == tenant && block.StringAt(d.GetName()) != "" {
			all = Window{min(all.From, d.GetMinTime()), max(all.To, d.GetMaxTime())}
		}
	}
	if all.From == math.MaxInt64 {
		id, _ := metastorev1.ParseID(block.GetId())
		return Window{int64(id.Time()), int64(id.Time())}
	}
	return all
}

// Windows holds distinct windows of deletions, each with its tenant.
type Windows []tenantWindow

type tenantWindow struct {
	tenant string
	Window
}

// Windows returns the windows that apply to blocks of the given creation time, or to later ones.
func (c ServiceCutoffs) Windows(created uint64) (all Windows) {
	for _, s := range c.List() {
		w := tenantWindow{s.Tenant, s.Window()}
		if !w.Whole() && created <= s.Until && !slices.Contains(all, w) {
			all = append(all, w)
		}
	}
	return all
}

// Class returns the side of each window on which a block lies, given its RangeOf for each tenant. Only blocks of one
// class may be compacted together, because only then is the result on the same sides as each source.
func (all Windows) Class(rangeOf func(tenant string) Window) string {
	var sides []byte
	for _, w := range all {
		sides = append(sides, w.side(rangeOf(w.tenant)))
	}
	return string(sides)
}
