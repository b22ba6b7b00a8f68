package shardgroup

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"

	"github.com/skerrydb/skerry/internal/bytesize"
	"github.com/skerrydb/skerry/internal/spelling"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/reads"
)

// foundMax limits the names that a search finds in the overrides file.
const foundMax = 1000

// tenantSettings returns the limits that this node has for a tenant, each with its source.
func (s service) tenantSettings(tenant string) *nodev1.TenantSettings {
	n, file := s.node, s.node.overrides.Last()
	all := &nodev1.TenantSettings{Configured: file.Named[tenant]}
	named := slices.Sorted(maps.Keys(file.Named))
	nearest := spelling.Similar(tenant, named)
	for _, name := range named {
		// The status page searches with a text in lower case.
		found := len(all.Similar) < foundMax && strings.Contains(strings.ToLower(name), tenant)
		if found || slices.Contains(nearest, name) {
			all.Similar = append(all.Similar, strings.ToValidUTF8(name, "?"))
		}
	}
	// The leaders of the tenant's groups apply its retention and read limits, and the directory's leader its placement.
	var groups []uint64
	if m := n.cluster.Map(); m != nil {
		groups, _ = m.Proto().GroupsOf(tenant)
	}
	// keptFor is the error because of which the limits that are added next have their previous values.
	var keptFor string
	add := func(name string, value any, zero string, own bool, source string) *nodev1.TenantSetting {
		setting := newTenantSetting(name, value, zero)
		setting.Applied = slices.ContainsFunc(groups, func(group uint64) bool { return n.LeaderEpoch(group) != 0 })
		switch mistake := file.Mistakes[tenant]; {
		case own && keptFor != "":
			source = "previous value, kept because of an error in the overrides file: " + keptFor
		case own:
			source = "overrides file"
		case strings.Contains(mistake, name):
			source += ", because of an error in the overrides file: " + mistake
		}
		setting.Source = source
		all.Settings = append(all.Settings, setting)
		return setting
	}

	periods, err := s.Periods()
	retention := s.RetentionOf(tenant)
	var unusable string
	if err != nil {
		unusable = retention.RetentionError
	}
	ownBytes, ownSize := file.StoredBytes[tenant]
	period := add("retention_period", periods.Of(tenant), "forever", retention.OwnRetention, "-retention-period")
	size := add("skerry_max_stored_bytes", periods.BytesOf(tenant), "no limit", ownSize, "-retention-max-stored-bytes")
	if doubt := retention.RetentionError; doubt != "" {
		period.Value, period.Source = "nothing expires", "overrides file: "+doubt
	}
	if size.Number == 0 && (ownBytes > 0 || !ownSize && n.options.Retention.Periods.DefaultBytes > 0) {
		size.Source = "suspended by an error or a pattern in the overrides file"
	}
	for _, setting := range all.Settings {
		if n.options.RetentionInterval < 0 && setting.Number > 0 {
			setting.Source = "-metastore.index.cleanup-interval is 0; otherwise " + setting.Value
			setting.Value, setting.Number = "nothing expires", 0
		}
	}

	keptFor = cmp.Or(unusable, file.KeptReads[tenant])
	own := file.Reads[tenant]
	if own.AtATime != nil {
		add("skerry_max_reads", *own.AtATime, "", true, "").Value += " in each group"
	} else {
		add("skerry_max_reads", uint64(s.Reads.Places(tenant)), "", false, "-limits.max-reads").Value += " on each node"
	}
	// The router that relays this response replaces a limit that is not below its own.
	answer := min(*cmp.Or(own.AnswerBytes, new(uint64(reads.MaxAnswerBytes))), reads.MaxAnswerBytes)
	add("skerry_max_answer_bytes", answer, "", answer < reads.MaxAnswerBytes, "built in")
	add("skerry_query_timeout", *cmp.Or(own.Time, &n.options.QueryTimeout), "", own.Time != nil, "-limits.query-timeout")

	if n.adaptive.counters.Load() == nil {
		return all // Adaptive placement is off, so its limits are not in force.
	}
	groups, keptFor = []uint64{clusterv1.DirectoryGroup}, cmp.Or(unusable, file.KeptPlacement[tenant])
	placed := file.Placement[tenant]
	limits := n.adaptive.options.WithDefaults().Limits.With(placed)
	place := func(name string, value any, zero string, own bool) *nodev1.TenantSetting {
		return add("adaptive_placement_"+name, value, zero, own, "-adaptive-placement."+strings.ReplaceAll(name, "_", "-"))
	}
	add("ingestion_tenant_shard_size", limits.IngestionTenantShards, "no limit", placed.IngestionTenantShards != nil,
		"-distributor.ingestion-tenant-shard-size")
	shards := place("tenant_shards", limits.TenantShards, "no limit", placed.TenantShards != nil)
	if limits.TenantShards > *cmp.Or(placed.TenantShards, &n.adaptive.options.Limits.TenantShards) {
		shards.Source = "raised to ingestion_tenant_shard_size"
	}
	place("min_dataset_shards", limits.MinDatasetShards, "0", placed.MinDatasetShards != nil)
	place("max_dataset_shards", limits.MaxDatasetShards, "0", placed.MaxDatasetShards != nil)
	place("unit_size_bytes", limits.UnitBytes, "usage is ignored", placed.UnitBytes != nil)
	place("burst_window", limits.BurstWindow, "0s", placed.BurstWindow != nil)
	place("decay_window", limits.DecayWindow, "0s", placed.DecayWindow != nil)
	place("load_balancing", limits.LoadBalancing, "", placed.LoadBalancing != nil)
	return all
}

// newTenantSetting formats a value as one writes it in the overrides file. zero says what 0 means.
func newTenantSetting(name string, value any, zero string) *nodev1.TenantSetting {
	const day = 24 * time.Hour
	setting := &nodev1.TenantSetting{Name: name, Value: fmt.Sprint(value)}
	switch value := value.(type) {
	case time.Duration:
		setting.Number, setting.Value = value.Seconds(), model.Duration(value).String()
		if value%day == 0 { // The library writes 7d as 1w.
			setting.Value = fmt.Sprintf("%dd", value/day)
		}
	case uint64:
		setting.Number = float64(value)
		if strings.HasSuffix(name, "_bytes") {
			setting.Value = bytesize.Format(int64(value))
		}
	}
	if setting.Number == 0 {
		setting.Value = cmp.Or(zero, setting.Value)
	}
	return setting
}
