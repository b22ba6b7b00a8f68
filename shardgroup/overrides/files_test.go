package overrides_test

import (
	"errors"
	"maps"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/shardgroup/overrides"
)

func TestSeveralFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	put := func(name, tenants string) {
		if err := os.WriteFile(name, []byte("overrides: {"+tenants+"}"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	put("one", "a: {retention_period: 1y, skerry_max_reads: 2, adaptive_placement_tenant_shards: 3}, b: {retention_period: 1d}, c: {retention: 1y}")
	file, err := overrides.Open("one;optional-on-startup, two;optional-keep-last-value-on-failure", zap.NewNop(), prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := file.Periods(); !errors.Is(err, overrides.ErrUnknown) {
		t.Errorf("while one is missing: %v", err)
	}
	put("two", "a: {skerry_query_timeout: 1s, adaptive_placement_max_dataset_shards: 4}, b: {retention_period: 9d}, c: {retention_period: 1d}")
	file.Reload()
	parsed, err := file.Now()
	if err != nil {
		t.Fatal(err)
	}
	if !maps.Equal(parsed.Periods, map[string]time.Duration{"a": 365 * day, "b": 9 * day, "c": 0}) ||
		parsed.FaultCount != 1 || !strings.HasPrefix(parsed.Faults[0], "one: line 1") {
		t.Errorf("%+v", parsed)
	}
	if r, p := parsed.Reads["a"], parsed.Placement["a"]; r.AtATime == nil || r.Time == nil || p.TenantShards == nil || p.MaxDatasetShards == nil {
		t.Errorf("limits of one file are lost: %+v, %+v", r, p)
	}
	put("two", "")
	file.Reload()
	if then, err := file.Now(); err != nil || then.Periods["b"] != day || then.Digest == parsed.Digest {
		t.Errorf("after a change of the second: %+v, %v", then, err)
	}
	put("with,comma", "")
	if _, _, err := overrides.Check("with,comma"); err != nil {
		t.Error(err)
	}
}

func TestHalfWrittenFileIsNotLoaded(t *testing.T) {
	t.Chdir(t.TempDir())
	const whole = "overrides:\n  a:\n    skerry_max_reads: 25\n"
	put := func(content string) {
		if err := os.WriteFile("file", []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	put(whole)
	file, err := overrides.Open("file", zap.NewNop(), prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	for n := range len(whole) {
		put(whole[:n])
		file.Reload()
		_, err := file.Periods()
		if limit := file.Reads("a").AtATime; limit == nil || *limit != 25 || (err == nil) != (n == len(whole)-1) {
			t.Fatalf("%q: %v, %v", whole[:n], limit, err)
		}
	}
}

func TestCheckLooksAtEachFile(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, content := range map[string]string{"whole": "overrides: {}\n", "cut": "overrides:\n  a:\n"} {
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if _, _, err := overrides.Check("whole,whole"); err != nil {
		t.Error(err)
	}
	for _, list := range []string{"whole,cut", "cut,whole"} {
		if _, _, err := overrides.Check(list); err == nil || !strings.HasPrefix(err.Error(), "cut: line 2") {
			t.Errorf("%s: got %v", list, err)
		}
	}
}
