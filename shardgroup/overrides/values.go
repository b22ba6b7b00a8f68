package overrides

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"go.yaml.in/yaml/v3"

	"github.com/skerrydb/skerry/internal/bytesize"
	"github.com/skerrydb/skerry/planner/adaptive"
)

// periodMin is the shortest plausible retention period. It catches mistakes such as "3m", which means three minutes, not months.
const periodMin = time.Hour

// values parses the limits of one tenant. Its methods return nil for a limit that is missing or invalid.
type values struct {
	tenant string
	faults []fault
}

type fault struct {
	line int
	text string
}

func (v *values) period(node *yaml.Node) *time.Duration {
	const name = "retention_period"
	period := v.duration(node, name, "write a duration such as 31d, or 0 to keep data forever")
	if period != nil && *period != 0 && *period < periodMin {
		v.fault(node, name, fmt.Sprintf("%.32q is less than an hour (m means minutes, not months): write days, as in 90d, or 0 to keep data forever", node.Value))
		return nil
	}
	return period
}

func (v *values) placement(limits map[string]*yaml.Node) adaptive.Override {
	number := func(name string, most uint64) *uint64 { return v.between(limits[name], name, 0, most) }
	return adaptive.Override{
		TenantShards:          number("adaptive_placement_tenant_shards", adaptive.MaxShards),
		IngestionTenantShards: number("ingestion_tenant_shard_size", adaptive.MaxShards),
		MinDatasetShards:      number("adaptive_placement_min_dataset_shards", adaptive.MaxShards),
		MaxDatasetShards:      number("adaptive_placement_max_dataset_shards", adaptive.MaxShards),
		UnitBytes:             number("adaptive_placement_unit_size_bytes", 1<<62),
		BurstWindow:           v.duration(limits["adaptive_placement_burst_window"], "adaptive_placement_burst_window", "write a duration such as 17m"),
		DecayWindow:           v.duration(limits["adaptive_placement_decay_window"], "adaptive_placement_decay_window", "write a duration such as 19m"),
		LoadBalancing:         v.balancing(limits["adaptive_placement_load_balancing"]),
	}
}

func (v *values) reads(limits map[string]*yaml.Node) ReadLimits {
	const timeout = "skerry_query_timeout"
	longest := v.duration(limits[timeout], timeout, "write a duration such as 5s")
	if longest != nil && *longest == 0 {
		v.fault(limits[timeout], timeout, "write a duration longer than 0, such as 5s")
		longest = nil
	}
	return ReadLimits{
		AtATime:     v.between(limits["skerry_max_reads"], "skerry_max_reads", 1, 1<<20),
		AnswerBytes: v.between(limits["skerry_max_answer_bytes"], "skerry_max_answer_bytes", 1, 1<<40),
		Time:        longest,
	}
}

func (v *values) balancing(node *yaml.Node) *adaptive.Balancing {
	const name, advice = "adaptive_placement_load_balancing", "write dynamic, fingerprint or round-robin"
	if !v.scalar(node, name, advice) {
		return nil
	}
	chosen := adaptive.Balancing(node.Value)
	switch chosen {
	case adaptive.Dynamic, adaptive.Fingerprint, adaptive.RoundRobin:
		return &chosen
	}
	v.fault(node, name, fmt.Sprintf("%.32q: %s", node.Value, advice))
	return nil
}

// scalar reports whether a node is a single value, and records an error if it is empty or has several values.
func (v *values) scalar(node *yaml.Node, name, advice string) bool {
	switch {
	case node == nil:
		return false
	case empty(node):
		v.fault(node, name, "the key has no value: "+advice)
		return false
	case node.Kind != yaml.ScalarNode:
		v.fault(node, name, "the key has several values instead of one: "+advice)
		return false
	case strings.IndexAny(node.Value, "“”„‘’‚«") == 0:
		v.fault(node, name, `the value starts with a curly quote, which YAML takes for a letter: write straight quotes (")`)
		return false
	}
	return true
}

func (v *values) duration(node *yaml.Node, name, advice string) *time.Duration {
	if !v.scalar(node, name, advice) {
		return nil
	}
	duration, err := model.ParseDuration(node.Value)
	if err != nil {
		v.fault(node, name, fmt.Sprintf("%.32q is not a duration: %s", node.Value, advice))
		return nil
	}
	return (*time.Duration)(&duration)
}

// between parses a whole number. A limit whose name ends in _bytes may also have a unit, like a size in the config file.
func (v *values) between(node *yaml.Node, name string, least, most uint64) *uint64 {
	advice := fmt.Sprintf("write a whole number from %d to %d", least, most)
	if !v.scalar(node, name, advice) {
		return nil
	}
	n, err := strconv.ParseUint(node.Value, 10, 64)
	if strings.HasSuffix(name, "_bytes") {
		size, wrong := bytesize.Parse(node.Value)
		n, err, advice = uint64(size), wrong, advice+", or a size such as 16MiB"
	}
	if err != nil || n < least || n > most {
		v.fault(node, name, fmt.Sprintf("%.32q: %s", node.Value, advice))
		return nil
	}
	return &n
}

func (v *values) fault(node *yaml.Node, name, text string) {
	v.faults = append(v.faults, fault{node.Line, fmt.Sprintf("%s of tenant %.64q: %s", name, v.tenant, text)})
}
