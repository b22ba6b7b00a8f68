package overrides_test

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/internal/patterns"
	"github.com/skerrydb/skerry/planner/retention"
	"github.com/skerrydb/skerry/shardgroup/overrides"
)

// loadFiles loads files with these contents, which are named 0.yaml, 1.yaml and so on.
func loadFiles(t *testing.T, contents ...string) *overrides.Overrides {
	t.Helper()
	dir := t.TempDir()
	var paths []string
	for i, content := range contents {
		paths = append(paths, filepath.Join(dir, fmt.Sprint(i, ".yaml")))
		if err := os.WriteFile(paths[i], []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	parsed, _, err := overrides.Check(strings.Join(paths, ","))
	if parsed == nil {
		t.Fatal(err)
	}
	return parsed
}

// withDefaults returns the limits of a node whose defaults are 31 days and 1,000 bytes.
func withDefaults(o *overrides.Overrides) retention.Periods {
	return retention.Periods{
		Default: 31 * day, Overrides: o.Periods, Doubts: o.Doubts, Patterns: o.Patterns, DefaultBytes: 1000, Bytes: o.StoredBytes,
	}
}

func causes(o *overrides.Overrides, defaultBytes uint64) string {
	var all []string
	for _, concern := range o.Concerns(defaultBytes) {
		all = append(all, concern.GetCause())
	}
	return strings.Join(all, "\n")
}

func TestPatternsHoldBackTheirTenants(t *testing.T) {
	const all = "audit-eu audit-us audit-12 my-audit shop-prod other"
	for key, want := range map[string]string{
		`audit-*`:             "audit-eu audit-us audit-12",
		`Audit-**`:            "audit-eu audit-us audit-12",
		`audit-??`:            "audit-eu audit-us audit-12",
		`audit-%`:             "audit-eu audit-us audit-12",
		`audit-.*`:            "audit-eu audit-us audit-12",
		`audit-.+`:            "audit-eu audit-us audit-12",
		`^audit`:              "audit-eu audit-us audit-12",
		`(?i)AUDIT.*`:         "audit-eu audit-us audit-12",
		`“audit-*”`:           "audit-eu audit-us audit-12",
		`audit–*`:             "audit-eu audit-us audit-12",
		`/audit/`:             "audit-eu audit-us audit-12 my-audit",
		`=~"audit.*"`:         "audit-eu audit-us audit-12 my-audit",
		`"*audit*"`:           "audit-eu audit-us audit-12 my-audit",
		`audit$`:              "my-audit",
		`"*-prod"`:            "shop-prod",
		`audit-\d\d`:          "audit-12",
		`audit-[0-9]*`:        "audit-12",
		`audit-[!e]*`:         "audit-us audit-12",
		`audit-(eu|us)`:       "audit-eu audit-us",
		`audit-{eu,us}`:       "audit-eu audit-us",
		`audit-eu|other`:      "audit-eu other",
		`audit-eu,other`:      "audit-eu other",
		`my-*, shop-*`:        "my-audit shop-prod",
		`[my-*, shop-*]`:      "my-audit shop-prod",
		`(my|shop)-.*`:        "my-audit shop-prod",
		`"*"`:                 all,
		`.*`:                  all,
		`^(?!other)`:          all,
		`audit-(*`:            all,
		`audit`:               "",
		`"audit-(eu)!.a_b'c"`: "",
	} {
		for _, limits := range []string{"{retention_period: 1y}", "{skerry_max_stored_bytes: 0}", "{retension: 1y}", "1y"} {
			periods := withDefaults(loadFiles(t, "overrides:\n  "+key+": "+limits+"\n"))
			var held []string
			for _, tenant := range strings.Fields(all) {
				reason, doubtful := periods.DoubtOf(tenant)
				if doubtful != (periods.Of(tenant) == 0) || doubtful != (periods.BytesOf(tenant) == 0) || doubtful != (reason != "") {
					t.Errorf("%s: %s has %v and %d bytes, and the doubt %q", key, tenant, periods.Of(tenant), periods.BytesOf(tenant), reason)
				}
				if doubtful {
					held = append(held, tenant)
				}
			}
			if got := strings.Join(held, " "); got != want {
				t.Errorf("%s: %s holds back %q, want %q", key, limits, got, want)
			}
		}
	}
}

func TestExactEntriesWinOverPatterns(t *testing.T) {
	parsed := loadFiles(t, `overrides:
  audit-*: {retention_period: 1y}
  audit-eu: {retention_period: 2d}
  audit-de: {ingestion_rate_mb: 4}
  rate-*: {ingestion_rate_mb: 4}
`, `overrides:
  audit-us: {skerry_max_stored_bytes: 1M}
  big-*: {skerry_max_stored_bytes: 2M}
`)
	periods := withDefaults(parsed)
	for tenant, want := range map[string]string{
		"audit-*": "365 1000", "audit-eu": "2 0", "audit-us": "0 1000000", "audit-de": "0 0",
		"big-*": "31 2000000", "big-1": "0 0", "rate-1": "31 1000",
	} {
		if got := fmt.Sprint(int(periods.Of(tenant)/day), periods.BytesOf(tenant)); got != want {
			t.Errorf("%s has days and bytes %s, want %s", tenant, got, want)
		}
	}
	if said := causes(parsed, 0); parsed.FaultCount != 0 || !regexp.MustCompile(`^the key "audit-\*" .*\nthe key "big-\*" .*$`).MatchString(said) {
		t.Errorf("faults %q, concerns %q", parsed.Faults, said)
	}
}

func TestManyPatternsHoldBackAllTenants(t *testing.T) {
	for keys, held := range map[int]bool{100: false, 101: true, 5000: true} {
		var content strings.Builder
		for i := range keys {
			fmt.Fprintf(&content, "  t%d-*: {retention_period: 1y, skerry_max_stored_bytes: 1T}\n", i)
		}
		parsed := loadFiles(t, "overrides:\n"+content.String())
		// Imports and mirrors get only the keys.
		for _, p := range []patterns.Set{parsed.Patterns, patterns.Among(parsed.Patterns.Keys)} {
			if (p.For("other") != "") != held || p.For("t99-eu") == "" || len(p.Keys) > 101 {
				t.Errorf("%d patterns: %d keys, other is meant by %q", keys, len(p.Keys), p.For("other"))
			}
		}
		if n := len(parsed.Concerns(0)); n != 10 {
			t.Errorf("%d patterns: %d concerns", keys, n)
		}
	}
}

func TestFileThatStopsPyroscope(t *testing.T) {
	const (
		theirs = "overrides: {a: {ingestion_rate_mb: 8, retention_period: 1y}}"
		ours   = "overrides: {a: {retention_period: 1y, ingestion_tenant_shard_size: 2, adaptive_placement_tenant_shards: 2, skerry_max_reads: 8}}"
		mixed  = "overrides: {a: {ingestion_rate_mb: 8}, b: {skerry_max_stored_bytes: 2T}}"
	)
	if said := causes(loadFiles(t, theirs, ours), 0); said != "" {
		t.Errorf("two files: %s", said)
	}
	const want = "1.yaml: the file has both Pyroscope's limit ingestion_rate_mb and Skerry's limit skerry_max_stored_bytes"
	if said := causes(loadFiles(t, ours, mixed), 0); !strings.Contains(said, want) {
		t.Errorf("got %q, want %q", said, want)
	}
}

func TestSizeWithoutUnit(t *testing.T) {
	parsed := loadFiles(t, `overrides:
  a: {skerry_max_stored_bytes: 500}
  b: {skerry_max_stored_bytes: 500G}
  c: {skerry_max_stored_bytes: 0}
  d: {skerry_max_stored_bytes: 100000}
`)
	const want = "-retention-max-stored-bytes is only 2048 bytes\n" + `skerry_max_stored_bytes of tenant "a" is only 500 bytes`
	if said := causes(parsed, 2048); said != want || parsed.StoredBytes["b"] != 500e9 {
		t.Errorf("concerns %q, limits %v", said, parsed.StoredBytes)
	}
}

// Readers copy the manual's examples, so one with a key of Skerry must name a file that Pyroscope does not read.
func TestManualKeepsOwnKeysApart(t *testing.T) {
	docs := os.DirFS("../../docs")
	pages, _ := fs.Glob(docs, "*.md")
	examples := 0
	for _, name := range pages {
		page, err := fs.ReadFile(docs, name)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range regexp.MustCompile("```yaml\n([^`]*\\bskerry_max_[^`]*)```").FindAllStringSubmatch(string(page), -1) {
			examples++
			parsed := loadFiles(t, match[1])
			if !strings.HasPrefix(match[1], "# skerry-overrides.yaml") || parsed.FaultCount > 0 || causes(parsed, 0) != "" {
				t.Errorf("%s: this is no valid second file:\n%s", name, match[1])
			}
		}
	}
	if examples == 0 {
		t.Error("the manual has no example")
	}
}
