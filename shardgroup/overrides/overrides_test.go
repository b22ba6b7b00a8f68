package overrides_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/planner/adaptive"
	"github.com/skerrydb/skerry/shardgroup/overrides"
)

const day = 24 * time.Hour

func TestParse(t *testing.T) {
	for content, want := range map[string]map[string]time.Duration{
		"overrides: {}\n":                                                                     {},
		"overrides: {a: {}, b: {}}\n":                                                         {},
		"overrides:\n  a:\n  b: {retention_period: 1d}\n  c:\n":                               {"b": day},
		"overrides: {a: {ingestion_limit: [1, {}]}}\n":                                        {},
		"unrelated: 1\noverrides: {a: {retention_period: 31d}}\n":                             {"a": 31 * day},
		"overrides: {a: {retention_period: 0}, b: {retention_period: 0s}}\n":                  {"a": 0, "b": 0},
		"overrides: {a: {retention_period: 1h30m}, 12: {retention_period: \"2w\"}}\n":         {"a": 90 * time.Minute, "12": 14 * day},
		"overrides: {a: {retention_period: 2160h}, 007: {retention_period: 1h}}\n":            {"a": 90 * day, "007": time.Hour},
		"overrides:\n  a: &x {retention_period: 1y}\n  b: *x\n  c: {<<: *x, symbolizer: 1}\n": {"a": 365 * day, "b": 365 * day, "c": 365 * day},
		"x: &x {retention_period: 1y}\ny: &y {retention_period: 1d}\noverrides:\n  a: {<<: [*x, *y]}\n  b: {<<: *x, retention_period: " +
			"2d}\n": {"a": 365 * day, "b": 2 * day},
		"all: &all {a: {retention_period: 1y}}\noverrides:\n  <<: *all\n  b: {retention_period: " +
			"2d}\n": {"a": 365 * day, "b": 2 * day},
		"period: &p 5d\noverrides: {a: {retention_period: *p}}\n":                                {"a": 5 * day},
		"{\"overrides\": {\"a\": {\"retention_period\": \"7d\", \"max_query_length\": null}}}\n": {"a": 7 * day},
		"\ufeff---\r\noverrides:\r\n  a:\r\n    retention_period: 7d # a week\r\n...\r\n---\r\n": {"a": 7 * day},
	} {
		if got, err := overrides.Parse([]byte(content)); err != nil || !maps.Equal(got.Periods, want) || len(got.Placement)+got.FaultCount != 0 {
			t.Errorf("%s: got %+v, %v, want %v", content, got, err, want)
		}
	}
}

// A file whose errors cannot be attributed to particular tenants is rejected as a whole.
func TestParseNothing(t *testing.T) {
	for content, want := range map[string]string{
		"":           "is empty",
		" \n":        "is empty",
		"\ufeff":     "no `overrides`",
		"# empty\n":  "no `overrides`",
		"other: 1\n": "no `overrides`",
		"overides: {a: {retention_period: 1d}}\n": "no `overrides`",
		"overrides:\n":      "has no value",
		"overrides: [a]\n":  "line 1: `overrides` is not a mapping of tenants",
		"- overrides: {}\n": "line 1: the file must begin with the key `overrides`",
		"text\n":            "must begin with the key",
		"overrides: {\n":    "yaml:",
		"overrides:\n  a:\n  \tretention_period: 1d\n":                "line 3 is indented with a tab",
		"```yaml\noverrides: {}\n```\n":                               "line 1 is a Markdown code fence",
		"overrides:\u00a0\n  a:\n    retention_period: 1d\n":          "line 1 has a no-break space",
		"overrides: {}\noverrides: {a: {retention_period: 1d}}\n":     "line 2: `overrides` appears a second time",
		"overrides: {}\n---\noverrides: {a: {retention_period: 1d}}":  "line 3: a second document begins",
		"overrides: {}\n---\n{":                                       "yaml:",
		"overrides:\n  retention_period: 90d\n  a: {}\n":              "line 2: retention_period belongs to no tenant",
		"retention_period: 90d\noverrides: {}\n":                      "line 1: retention_period belongs to no tenant",
		"overrides:\n  a:\n\u00a0\u00a0retention_period: 90d\n":       `line 3: "\u00a0\u00a0retention_period" has white space`,
		"overrides:\n  caf\xe9: {retention_period: 1d}\n":             "line 2 is not in UTF-8",
		"x: &x {a: {}, b: {}}\noverrides: {<<: *x, <<: *x, <<: *z}\n": "unknown anchor",
	} {
		if got, err := overrides.Parse([]byte(content)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, %v, want %s", content, got, err, want)
		}
	}
}

// An error about one tenant suspends retention for that tenant only. Every file also has a valid tenant z.
func TestParseDoubts(t *testing.T) {
	for content, want := range map[string]map[string]string{
		"a: {retention-period: 90d}":                             {"a": `line 2: tenant "a" has the unknown limit "retention-period"`},
		"a: {retention.period: 90d}":                             {"a": `unknown limit "retention.period"`},
		"a:\n    max_query_length: 1d\n    retention_perod: 90d": {"a": `line 4: tenant "a" has the unknown limit "retention_perod"`},
		"a: {retention_period: 1d, retention_perod: 1y}":         {"a": `unknown limit "retention_perod"`},
		"a: {retentionPeriod: 1y}":                               {"a": "unknown limit"},
		"a: {profile_retention: 1y}":                             {"a": "unknown limit"},
		"a: {metastore_retension_days: 90}":                      {"a": "unknown limit"},
		"a: {delete_older_than: 1y}":                             {"a": "unknown limit"},
		"a: {skerry_retention_period: 1y}":                       {"a": "unknown limit"},
		"a: {storage: {retention: 1y}}":                          {"a": "unknown limit"},
		"a: {retention_period_override: 365d}":                   {"a": "unknown limit"},
		"a: {custom_retention: 1y}":                              {"a": "unknown limit"},
		"a: {skerry_ttl: 90d}":                                   {"a": "unknown limit"},
		"a: {team_b: {retention_perod: 1y}}":                     {"a": "unknown limit"},
		"a: {archive: 1 year}":                                   {"a": "unknown limit"},
		"a: {retension_period: 90}":                              {"a": `"retension_period" (did you mean retention_period?)`},
		"a: {skerry_max_stored_bytes: lots}":                     {"a": "skerry_max_stored_bytes of tenant"},
		"a: {skerry_max_stored_byte: 1TB}":                       {"a": "did you mean skerry_max_stored_bytes?"},
		"a: {skerry_max_bytes: 0}":                               {"a": "unknown limit"},
		"a: {rentention: 0}":                                     {"a": "unknown limit"},
		"a: {data_retention_enabled: false}":                     {"a": "unknown limit"},
		"a: {keep_days: 90}":                                     {"a": "unknown limit"},
		"a: {keep_for: 0}":                                       {"a": "unknown limit"},
		"a: {max_age: 0}":                                        {"a": "unknown limit"},
		"a: {hold: 3 months}":                                    {"a": "unknown limit"},
		"a: {hold: forever}":                                     {"a": "unknown limit"},
		"a: {hold: {profiles: [1h30m]}}":                         {"a": "unknown limit"},
		"a: {retention_period: “90d”}":                           {"a": "starts with a curly quote"},
		"a: {retention_period: 3m}":                              {"a": `line 2: retention_period of tenant "a": "3m" is less than an hour`},
		"a: {retention_period: 59m59s}":                          {"a": "less than an hour"},
		"a: {retention_period: soon}":                            {"a": `"soon" is not a duration: write a duration such as 31d, or 0 to keep data forever`},
		"a: {retention_period: -5d}":                             {"a": "not a duration"},
		"a: {retention_period: 90}":                              {"a": "not a duration"},
		"a: {retention_period: 90 d}":                            {"a": "not a duration"},
		"a: {retention_period: 1.5d}":                            {"a": "not a duration"},
		"a: {retention_period: 999999999y}":                      {"a": "not a duration"},
		"a: {retention_period: }":                                {"a": "has no value"},
		"a: {retention_period: [1d]}":                            {"a": "has several values"},
		"a: 90d":                                                 {"a": `line 2: tenant "a" is not a mapping of limits`},
		"a:\n    retention_period:1d":                            {"a": "is not a mapping of limits"},
		"a: {retention_period: 1d}\n  a: {retention_period: 2d}": {"a": `line 3: tenant "a" appears a second time, first in line 2`},
		"a: {retention_period: 1d, retention_period: 2d}":        {"a": `"retention_period" of tenant "a" appears a second time`},
		"a: &a\n    retention_period: 1d\n    <<: {no: *a}":      {"a": `unknown limit "no"`},
		// The next cases have wrong indentation.
		"a:\n    symbolizer: 1\n  \u00a0\u00a0retention_period: 90d": {"a": `line 4: "\u00a0\u00a0retention_period" has white space`},
		"b: {}\n\u00a0\u00a0a:\n    retention_period: 90d":           {"a": "looks like a tenant with limits", "\u00a0\u00a0a": "looks like a tenant with limits"},
		"a:\n  retention_period: 90d": {"a": "line 3: retention_period is indented like a tenant",
			"retention_period": "indent it"},
		"b: {}\n  a:\n    symbolizer: 1\n  retention_period: 90d": {"a": "line 5: retention_period is indented like a tenant", "retention_period": "indent it"},
		"a:\n  retention-period: 90d": {"a": `line 3: tenant "retention-period" is not a mapping of limits`,
			"retention-period": "line 3"},
		"b:\n    symbolizer: 1\n    a:\n      retention_period: 90d": {"a": `line 4: "a" looks like a tenant with limits, but is not directly under`,
			"b": `unknown limit "a"`},
		"b: {}\na:\n  retention_period: 90d":                                 {"a": `line 3: "a" looks like a tenant with limits`},
		"b: {}\noverride:\n  a:\n    retention_period: 90d\n  c: {later: 1}": {"a": `line 4: "a" looks like a tenant with limits`},
	} {
		got, err := overrides.Parse([]byte("overrides: # and a tenant\n  " + content + "\n"))
		if err != nil {
			t.Errorf("%s: %v", content, err)
			continue
		}
		for tenant, reason := range want {
			if !strings.Contains(got.Doubts[tenant], reason) {
				t.Errorf("%s: of tenant %s: %q, want %q", content, tenant, got.Doubts[tenant], reason)
			}
			if period, has := got.Periods[tenant]; !has || period != 0 {
				t.Errorf("%s: tenant %s keeps for %v", content, tenant, period)
			}
		}
		if len(got.Doubts) != len(want) || got.FaultCount == 0 || len(got.Faults) != got.FaultCount {
			t.Errorf("%s: got %+v, want %v", content, got, want)
		}
	}
}

// An unknown limit that cannot stand for a retention period gets one warning, however many tenants have it.
func TestLimitsOfLaterReleases(t *testing.T) {
	for limit, want := range map[string]string{
		"profile_id_deterministic: true":     "",
		"dataset_deletion_enabled: true":     `line 1: warning: tenant "a" has the unknown limit "dataset_deletion_enabled", which Skerry ignores`,
		"throttle_bytes: 16MiB":              "throttle_bytes",
		"max_later: 0":                       "max_later",
		"later: {rules: [{drop: k8s}]}":      "later",
		"limit_of_later_releases: 5m":        "limit_of_later_releases",
		"later_lookback: 90d":                "later_lookback",
		"async_result_ttl: 10m":              "async_result_ttl",
		"max_blocks_per_tenant: 9":           "max_blocks_per_tenant",
		"later: {lookback: 1d, window: 1h}":  "later",
		"later_selector: '{zone=\"us-1d\"}'": "later_selector",
		"later_rules: [{regex: keep_.*}]":    "later_rules",
		"skerry_max_read: 8":                 "did you mean skerry_max_reads?",
	} {
		got, err := overrides.Parse(fmt.Appendf(nil, "overrides: {a: {retention_period: 1d, %s}, b: {%[1]s}}", limit))
		if err != nil || got.FaultCount != 0 || !maps.Equal(got.Periods, map[string]time.Duration{"a": day}) ||
			len(got.Warnings) != min(len(want), 1) || !strings.Contains(strings.Join(got.Warnings, ""), want) {
			t.Errorf("%s: got %+v, %v", limit, got, err)
		}
	}
}

// Pyroscope accepts any valid name for a tenant.
func TestTenantWithTheNameOfALimit(t *testing.T) {
	got, err := overrides.Parse([]byte("overrides: {sampling: {retention_period: 1d}, symbolizer: {retention_period: 2d}}"))
	want := map[string]time.Duration{"sampling": day, "symbolizer": 2 * day}
	if err != nil || got.FaultCount != 0 || !maps.Equal(got.Periods, want) {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestPastedSpaceIsNamed(t *testing.T) {
	got, err := overrides.Parse([]byte("overrides:\n  a:\n    retention_period:\u00a090d\n"))
	if err != nil || got.Doubts["a"] == "" || !strings.Contains(got.Faults[0], "line 3 has a no-break space") {
		t.Errorf("got %+v, %v", got, err)
	}
}

// An invalid tenant name is an error. It suspends retention only for the tenants that were probably meant.
func TestImpossibleNames(t *testing.T) {
	for _, test := range []struct{ key, cause, meant string }{
		{"“acme”", "a curly quote (U+201C)", "acme"},
		{"‘acme’", "a curly quote (U+2018)", "acme"},
		{"acme\u00a0", "a no-break space (U+00A0)", "acme"},
		{`" acme"`, "a space", "acme"},
		{"ac\u200bme", "an invisible character (U+200B)", "acme"},
		{"one, two", "','", "one two"},
		{"one|two", "'|'", "one two"},
		{"[one, two]", "'['", "one two"},
		{"team a", "a space", "a team team-a team_a teama"},
		{"team–a", "U+2013", "team-a"},
		{"\u0430cme", "U+0430", "acme"},
		{"café", "U+00E9", "cafe"},
		{`""`, "it is empty", ""},
		{"..", "reserved for directories", ""},
		{strings.Repeat("a", 151), "more than 150 characters", ""},
	} {
		got, err := overrides.Parse([]byte("overrides:\n  " + test.key + ": {retention_period: 1y}\n  Az09!-_.*'(): {retention_period: 1d}\n"))
		if err != nil {
			t.Errorf("%q: %v", test.key, err)
			continue
		}
		if got.FaultCount != 1 || !strings.HasPrefix(got.Faults[0], "line 2: no tenant") || !strings.Contains(got.Faults[0], test.cause) {
			t.Errorf("%q: faults %q, want one about %s", test.key, got.Faults, test.cause)
		}
		if held := strings.Join(slices.Sorted(maps.Keys(got.Doubts)), " "); held != test.meant || got.Periods["Az09!-_.*'()"] != day {
			t.Errorf("%q: holds back %q, want %q; periods %v", test.key, held, test.meant, got.Periods)
		}
	}
}

// The report stays short however many errors the file has, and valid tenants keep their periods.
func TestManyFaults(t *testing.T) {
	var content strings.Builder
	content.WriteString("overrides:\n")
	for i := range 1000 {
		fmt.Fprintf(&content, "  t%d: {%s: 90d}\n  right%d: {retention_period: 90d}\n", i, strings.Repeat("é\\", 500), i)
	}
	got, err := overrides.Parse([]byte(content.String()))
	if err != nil || got.FaultCount != 1000 || len(got.Doubts) != 1000 || len(got.Periods) != 2000 || got.Periods["right999"] != 90*day {
		t.Fatalf("%v: %d faults, %d doubts, %d periods", err, got.FaultCount, len(got.Doubts), len(got.Periods))
	}
	if all := strings.Join(got.Faults, "\n"); len(got.Faults) != 10 || len(all) > 5000 {
		t.Errorf("%d faults, %d bytes", len(got.Faults), len(all))
	}
}

// Nested aliases can expand a few lines into a huge number of keys. The parser must bound that work.
func TestAliasesAreBounded(t *testing.T) {
	slowtest.Skip(t)
	content := "a0: &a0 {x0: 1d}\n"
	for i := range 40 {
		content += fmt.Sprintf("a%d: &a%d {<<: [*a%d, *a%d], x%d: 1}\n", i+1, i+1, i, i, i+1)
	}
	got, err := overrides.Parse([]byte(content + "overrides: {a: *a40, b: &b {<<: *b, retention_period: 1d}}\n"))
	if err != nil || got.Doubts["a"] == "" || got.Periods["b"] != day {
		t.Errorf("got %+v, %v", got, err)
	}
	long := "x: &x {" + strings.Repeat("? [] : 1, ", 5000) + "}\noverrides:\n"
	for i := range 1000 {
		long += fmt.Sprintf("  %d: {<<: *x}\n", i)
	}
	if _, err := overrides.Parse([]byte(long)); err == nil || !strings.Contains(err.Error(), "aliases") {
		t.Errorf("got %v", err)
	}
}

// The placement limits are read under Pyroscope's names.
func TestParsePlacement(t *testing.T) {
	parsed, err := overrides.Parse([]byte(`overrides:
  all:
    adaptive_placement_tenant_shards: 3
    adaptive_placement_default_dataset_shards: 2
    adaptive_placement_load_balancing: round-robin
    adaptive_placement_min_dataset_shards: 4
    adaptive_placement_max_dataset_shards: 5
    adaptive_placement_unit_size_bytes: 0
    adaptive_placement_burst_window: 1m
    adaptive_placement_decay_window: 1d
    ingestion_tenant_shard_size: 7
  none: {retention_period: 1d}
  one: {adaptive_placement_unit_size_bytes: 64KiB}
`))
	if err != nil || len(parsed.Placement) != 2 {
		t.Fatalf("got %v, %v", parsed, err)
	}
	want := adaptive.Limits{
		TenantShards: 7, MinDatasetShards: 4, MaxDatasetShards: 5, UnitBytes: 0,
		BurstWindow: time.Minute, DecayWindow: day, LoadBalancing: adaptive.RoundRobin, IngestionTenantShards: 7,
	}
	if got := adaptive.DefaultLimits().With(parsed.Placement["all"]); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	want = adaptive.DefaultLimits()
	want.UnitBytes = 65536
	if got := adaptive.DefaultLimits().With(parsed.Placement["one"]); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// After an invalid placement limit, the tenant keeps its previous limits. Its retention and other tenants are unaffected.
func TestWrongPlacement(t *testing.T) {
	path := filepath.Join(t.TempDir(), "overrides.yaml")
	replace(t, path, "overrides: {a: {adaptive_placement_max_dataset_shards: 64}}")
	file, err := overrides.Open(path, zap.NewNop(), prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	for limit, want := range map[string]string{
		"adaptive_placement_unit_size_bytes: -1":            "write a whole number",
		"adaptive_placement_max_dataset_shards: 2147483649": "from 0 to 2147483648",
		"adaptive_placement_min_dataset_shards: [1]":        "several values",
		"adaptive_placement_decay_window: 5":                "such as 19m",
		"adaptive_placement_load_balancing: Random":         "write dynamic, fingerprint or round-robin",
		"ingestion_tenant_shard_size: many":                 `line 1: ingestion_tenant_shard_size of tenant "a": "many"`,
		"ingestion_tenant_shard_size: ":                     "has no value",
	} {
		replace(t, path, "overrides: {a: {retention_period: 7d, "+limit+"}, b: {adaptive_placement_max_dataset_shards: 3}}")
		file.Reload()
		parsed, err := file.Now()
		if err != nil || parsed.FaultCount != 1 || !strings.Contains(parsed.Faults[0], want) || parsed.Periods["a"] != 7*day || len(parsed.Doubts) != 0 {
			t.Errorf("%s: got %+v, %v, want %s", limit, parsed, err, want)
		}
		limits, err := file.Placement()
		if err != nil || *limits["a"].MaxDatasetShards != 64 || *limits["b"].MaxDatasetShards != 3 {
			t.Errorf("%s: got %v, %v", limit, limits, err)
		}
	}
	// A file that cannot be read changes no limits.
	replace(t, path, "overrides: {")
	file.Reload()
	if limits, err := file.Placement(); err != nil || *limits["a"].MaxDatasetShards != 64 {
		t.Errorf("got %v, %v", limits, err)
	}
}

// Read limits are per tenant, and keep their previous values while the file has errors.
func TestLimitsOfReads(t *testing.T) {
	path := filepath.Join(t.TempDir(), "overrides.yaml")
	replace(t, path, "overrides: {a: {skerry_max_reads: 8, skerry_max_answer_bytes: 1MiB, skerry_query_timeout: 5s}, b: {retention_period: 1d}}")
	file, err := overrides.Open(path, zap.NewNop(), prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	for content, fault := range map[string]string{
		"":                                      "",
		"overrides: {a: {skerry_max_reads: 0}}": "line 1: skerry_max_reads of tenant \"a\": \"0\": write a whole number from 1 to",
		"overrides: {a: {skerry_max_answer_bytes: 2TiB}, b: {symbolizer: {}}}": "write a whole number from 1 to",
		"overrides: {a: {skerry_max_reads: 1KiB}}":                             "write a whole number from 1 to",
		"overrides: {a: {skerry_query_timeout: 0}}":                            "longer than 0",
	} {
		if content != "" {
			replace(t, path, content)
			file.Reload()
			if parsed, err := file.Now(); err != nil || parsed.FaultCount != 1 || !strings.Contains(parsed.Faults[0], fault) || len(parsed.Doubts) != 0 {
				t.Errorf("%s: got %+v, %v", content, parsed, err)
			}
		}
		own := file.Reads("a")
		if own.AtATime == nil || *own.AtATime != 8 || *own.AnswerBytes != 1<<20 || *own.Time != 5*time.Second {
			t.Errorf("%s: got %+v", content, own)
		}
		if own := file.Reads("b"); own != (overrides.ReadLimits{}) {
			t.Errorf("%s: b has %+v", content, own)
		}
	}
	replace(t, path, "overrides: {}")
	file.Reload()
	if own := file.Reads("a"); own != (overrides.ReadLimits{}) {
		t.Errorf("a still has %+v", own)
	}
}

func TestFileIsFollowed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "overrides.yaml")
	core, logs := observer.New(zap.InfoLevel)
	registry := prometheus.NewRegistry()
	file, err := overrides.Open(path, zap.New(core), registry)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := file.Periods(); !errors.Is(err, overrides.ErrUnknown) || !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v", err)
	}
	if _, err := file.Placement(); !errors.Is(err, overrides.ErrUnknown) {
		t.Errorf("got %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ticks, stopped := make(chan time.Time), make(chan struct{})
	go func() { defer close(stopped); file.Run(ctx, ticks) }()
	lines, lastSuccess := 1, 0.0
	for _, step := range []struct {
		content string // "-" removes the file
		want    map[string]time.Duration
		right   bool
		lines   int
	}{
		{"overrides: {a: {retention_period: 1d}}", map[string]time.Duration{"a": day}, true, 1},
		{"overrides: {a: {retention_period: 1d}}", map[string]time.Duration{"a": day}, true, 0},
		{"overrides: {a: {retention_period: 1x}}", map[string]time.Duration{"a": 0}, false, 1},
		{"overrides: {a: {retention_period: 1x}}", map[string]time.Duration{"a": 0}, false, 0},
		// While the file is unreadable or missing, the periods are unknown.
		{"overrides: {a: {retention_period: 1x}", nil, false, 1},
		{"overrides: {a: {retention_period: 1x}", nil, false, 0},
		{"-", nil, false, 1},
		{"-", nil, false, 0},
		{"overrides: {a: {retention_period: 1d}}", map[string]time.Duration{"a": day}, true, 1},
		{"overrides: {a: {retention_period: 24h}}", map[string]time.Duration{"a": day}, true, 0},
		{"overrides: {}", map[string]time.Duration{}, true, 1},
	} {
		if step.content == "-" {
			_ = os.Remove(path)
		} else {
			replace(t, path, step.content)
		}
		ticks <- time.Time{}
		ticks <- time.Time{} // once this send returns, the previous tick has been processed
		lines += step.lines
		if got, err := file.Periods(); (err == nil) != (step.want != nil) || !maps.Equal(got, step.want) {
			t.Errorf("%s: got %v, %v", step.content, got, err)
		}
		if logs.Len() != lines {
			t.Errorf("%s: %d lines, want %d: %v", step.content, logs.Len(), lines, logs.All())
		}
		right, at := gauges(t, registry)
		if right != step.right || at < lastSuccess || at == 0 {
			t.Errorf("%s: right %v, since %v", step.content, right, at)
		}
		lastSuccess = at
	}
	cancel()
	<-stopped
}

func TestFileInUTF16(t *testing.T) {
	path := filepath.Join(t.TempDir(), "overrides.yaml")
	text := "\ufeffoverrides:\r\n  Zoë: {retention_period: 7d}\r\n"
	for _, order := range []binary.AppendByteOrder{binary.LittleEndian, binary.BigEndian} {
		var encoded []byte
		for _, unit := range utf16.Encode([]rune(text)) {
			encoded = order.AppendUint16(encoded, unit)
		}
		replace(t, path, string(encoded))
		file, err := overrides.Open(path, zap.NewNop(), prometheus.NewRegistry())
		if err != nil {
			t.Fatal(err)
		}
		if got, err := file.Periods(); err != nil || !maps.Equal(got, map[string]time.Duration{"Zoë": 7 * day, "Zoe": 0}) {
			t.Errorf("%s: got %v, %v", order, got, err)
		}
		file.Close()
	}
}

func gauges(t *testing.T, registry *prometheus.Registry) (right bool, at float64) {
	t.Helper()
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		value := family.GetMetric()[0].GetGauge().GetValue()
		switch family.GetName() {
		case "skerry_overrides_last_reload_successful":
			right = value == 1
		case "skerry_overrides_last_reload_success_timestamp_seconds":
			at = value
		}
	}
	return right, at
}

// replace replaces a file atomically, because the file may be read concurrently.
func replace(t *testing.T, path, content string) {
	t.Helper()
	err := os.WriteFile(path+".new", []byte(content), 0o600)
	if err == nil {
		err = os.Rename(path+".new", path)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// A failed Open does not unregister the metrics of a File that is already open.
func TestOpenedTwice(t *testing.T) {
	registry := prometheus.NewRegistry()
	path := filepath.Join(t.TempDir(), "overrides.yaml")
	first, err := overrides.Open(path, zap.NewNop(), registry)
	if err != nil {
		t.Fatal(err)
	}
	defer first.Close()
	if _, err := overrides.Open(path, zap.NewNop(), registry); err == nil {
		t.Fatal("the same metrics were registered twice")
	}
	if families, err := registry.Gather(); err != nil || len(families) != 3 {
		t.Errorf("%d metrics are left, want 3 (%v)", len(families), err)
	}
}
