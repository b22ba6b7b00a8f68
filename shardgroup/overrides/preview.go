package overrides

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/internal/bytesize"
	"github.com/skerrydb/skerry/planner/retention"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// PreviewBytesMax limits the files of a preview together. Any reader may send them, and parsing takes up to a hundred
// times their size in memory.
const PreviewBytesMax = 4 << 20

// Apply returns the default period and size limit together with these overrides.
func (o *Overrides) Apply(defaults retention.Periods) retention.Periods {
	defaults.Overrides, defaults.Bytes, defaults.Doubts, defaults.Patterns = o.Periods, o.StoredBytes, o.Doubts, o.Patterns
	return defaults
}

// Preview is a change of the overrides that has not been made.
type Preview struct {
	Before, After *Overrides
	// Caveat says why the comparison may mislead, or is empty.
	Caveat string
	// stopped means that the current file is unusable. Before is then its last usable content.
	stopped bool
}

// Preview parses contents as a reload would, and changes nothing. f is nil on a node without overrides.
func (f *File) Preview(contents [][]byte) (*Preview, error) {
	if len(slices.Concat(contents...)) > PreviewBytesMax {
		return nil, fmt.Errorf("a preview takes at most %s of overrides", bytesize.Format(PreviewBytesMax))
	}
	names := slices.Repeat([]string{"a new file"}, len(contents))
	after, err := parseAll(names, contents)
	if err != nil {
		return nil, err
	}
	p := &Preview{Before: &Overrides{}, After: after}
	if f == nil {
		p.Caveat = "a node reads no overrides, so the file has no effect there until you set -runtime-config.file"
		return p, nil
	}
	f.reloading.Lock() // Only a reload changes the fields below.
	defer f.reloading.Unlock()
	p.Before, p.stopped = cmp.Or(f.parsed, p.Before), f.failed != nil
	if len(contents) != len(f.paths) {
		p.Caveat = fmt.Sprintf("the given files are taken to replace all that a node reads: %s", strings.Join(f.paths, ","))
		return p, nil
	}
	return p, checkCut(names, f.good, contents)
}

// Changes lists the limits that differ, sorted by tenant. It compares the tenants in either file, and the given ones,
// which a pattern may affect.
func (p *Preview) Changes(defaults retention.Periods, tenants []string) (changes []*nodev1.LimitChange) {
	for _, o := range []*Overrides{p.Before, p.After} {
		tenants = slices.AppendSeq(tenants, maps.Keys(o.Named))
	}
	for _, tenant := range slices.Compact(slices.Sorted(slices.Values(tenants))) {
		before, after := p.Before.limits(defaults, tenant), p.After.limits(defaults, tenant)
		if p.stopped {
			before["retention_period"] = heldBack
		}
		for _, key := range slices.Sorted(maps.Keys(after)) {
			if tenant != "" && before[key] != after[key] {
				changes = append(changes, &nodev1.LimitChange{Tenant: tenant, Limit: key, Before: before[key], After: after[key]})
			}
		}
	}
	return changes
}

const heldBack = "held back"

// limits returns a tenant's limits as text, by their keys.
func (o *Overrides) limits(defaults retention.Periods, tenant string) map[string]string {
	const day, placed = 24 * time.Hour, "adaptive_placement_"
	periods, p, r := o.Apply(defaults), o.Placement[tenant], o.Reads[tenant]
	period, size := periods.Of(tenant), "none"
	kept := period.String()
	switch _, doubtful := periods.DoubtOf(tenant); {
	case doubtful:
		kept = heldBack
	case period == 0:
		kept = "forever"
	case period%day == 0:
		kept = fmt.Sprintf("%dd", period/day)
	}
	if limit := periods.BytesOf(tenant); limit > 0 {
		size = bytesize.Format(int64(limit))
	}
	return map[string]string{
		"retention_period": kept, "skerry_max_stored_bytes": size, "ingestion_tenant_shard_size": orDefault(p.IngestionTenantShards),
		"skerry_max_reads": orDefault(r.AtATime), "skerry_max_answer_bytes": orDefault(r.AnswerBytes), "skerry_query_timeout": orDefault(r.Time),
		placed + "tenant_shards": orDefault(p.TenantShards), placed + "unit_size_bytes": orDefault(p.UnitBytes),
		placed + "min_dataset_shards": orDefault(p.MinDatasetShards), placed + "max_dataset_shards": orDefault(p.MaxDatasetShards),
		placed + "burst_window": orDefault(p.BurstWindow), placed + "decay_window": orDefault(p.DecayWindow),
		placed + "load_balancing": orDefault(p.LoadBalancing),
	}
}

func orDefault[T any](own *T) string {
	if own == nil {
		return "default"
	}
	return fmt.Sprint(*own)
}
