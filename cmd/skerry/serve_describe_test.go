package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/cmd/internal/base/tenantinfo"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// startTenants returns a server on which each of the given tenants has a block of the service cart.
func startTenants(t *testing.T, overrides string, tenants []string, more ...string) *serverProcess {
	file := filepath.Join(t.TempDir(), "overrides.yaml")
	if err := os.WriteFile(file, []byte(overrides), 0o600); err != nil {
		t.Fatal(err)
	}
	shared := []string{"-storage.filesystem.dir", t.TempDir(), "-object-check.interval", "0", "-runtime-config.file", file}
	s := startServe(t, t.TempDir(), append(shared, more...)...)
	for _, tenant := range tenants {
		block := history(tenant, 1, 1)[0]
		block.Id, block.StringTable = ulid.MustNewDefault(time.Now()).String(), []string{"", tenant, "cart", "service_name"}
		block.Datasets[0].Name, block.Datasets[0].Size, block.Datasets[0].Labels = 2, 1<<19, []int32{1, 3, 2}
		s.addInOrder([]*metastorev1.BlockMeta{block})
	}
	return s
}

// prints runs a command, checks its exit code, and looks for patterns in all that it prints. It returns the standard output.
func (s *serverProcess) prints(args []string, code int, patterns ...string) string {
	s.t.Helper()
	var out, screen strings.Builder
	got := run(s.t.Context(), cli.Streams{Out: &out, Err: &screen, Env: noEnv}, append(args, "-addr", s.conn.Target()))
	all := out.String() + screen.String()
	if got != code {
		s.t.Errorf("%q: exit code %d, want %d\n%s", args, got, code, all)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile("(?m)" + pattern).MatchString(all) {
			s.t.Errorf("%q lacks %s:\n%s", args, pattern, all)
		}
	}
	return out.String()
}

func TestServeDescribesTenants(t *testing.T) {
	names := []string{"shop", "gone", `<b>"&`, "=1+1", "red\x1b[31m\nline"}
	s := startTenants(t, `overrides:
  shop: {retention_period: 7d, skerry_max_stored_bytes: 4MiB, skerry_max_reads: 7, ingestion_tenant_shard_size: 3}
  new: {retention_period: 14d, skerry_max_stored_bytes: 100G}
  only-pyroscope: {ingestion_rate_mb: 4}
  faulty: {retention_period: 3m}
`, names, "-retention-period", "90d", "-tenants.allow-delete", "-adaptive-placement.placement-rules-update-interval", "1s")
	f := strings.Fields
	s.prints(f("query {} -tenant shop"), 0, "^01")
	s.prints(f("tenants describe shop"), 0,
		`^state: +has data$`, `^size: +1.0 MiB in 1 block`, `^growth: +1.0 MiB`, `^size limit: 25 % of 4MiB`, `^groups: +\d$`,
		`^load: .* queries 1, .* added blocks 1,`, `^cart +1 +512.0 KiB`, `^deletions: none`,
		`^retention_period +7d +overrides file$`, `^skerry_max_stored_bytes +4MiB +overrides file$`, `^skerry_max_reads +7 in each group +overrides file$`,
		`^skerry_max_answer_bytes +100MiB +-grpc.max-answer-bytes `,
		`^skerry_query_timeout +15s +-limits.query-timeout \(default\)$`,
		`^adaptive_placement_tenant_shards +3 +raised to ingestion_tenant_shard_size$`)

	const configured = "has an entry in the overrides file, but no data"
	s.prints(f("tenants describe new"), 0, configured, `^retention_period +14d +overrides file$`, `^skerry_max_reads +816 on each node`,
		`^skerry_max_stored_bytes +100G +overrides file$`)
	s.prints(f("tenants describe faulty"), 0, `^retention_period +nothing expires +overrides file: .*less than an hour`)
	s.prints(f("usage -tenant new"), 0, configured)
	s.prints(f("retention plan -tenant new"), 0, configured, `^retention_period: 14d; source: overrides file$`)
	s.prints(f("tenants describe nwe"), 1, `tenant "nwe" is unknown.*nearest: "new"$`)
	s.prints(f("usage -tenant shpo"), 1, `tenant "shpo" is unknown.*nearest: "shop"$`)
	s.prints(f("retention plan -tenant Shop"), 0, `tenant "Shop" is unknown.*nearest: "shop"$`)
	s.prints(f("tenants describe"), 2, "give one tenant")

	describe := func(tenant string) (d struct {
		Tenant, State string
		Settings      []tenantinfo.Setting
	}) {
		if out := s.prints([]string{"tenants", "describe", tenant, "-o", "json"}, 0); json.Unmarshal([]byte(out), &d) != nil {
			t.Fatal(out)
		}
		return d
	}
	d := describe("only-pyroscope")
	if first := d.Settings[0]; d.State != "configured" || first.Number != 90*24*60*60 || first.Source != "-retention-period (flag)" {
		t.Errorf("a tenant with only Pyroscope's limits is %+v", d)
	}
	for _, setting := range d.Settings { // Each source that names a setting must name one that exists.
		if setting.Value == "" || !strings.HasSuffix(setting.Source, ")") {
			t.Errorf("%+v lacks its value or origin", setting)
		}
	}
	for name, shown := range map[string]string{names[2]: names[2], names[3]: names[3], names[4]: `"red\x1b[31m\\nline"`} {
		s.prints([]string{"tenants", "describe", name}, 0, "^tenant: +"+regexp.QuoteMeta(shown)+"$")
		if d := describe(name); d.Tenant != name || d.State != "active" {
			t.Errorf("%q is described as %+v", name, d)
		}
	}

	s.prints(f("query {} -tenant shpo"), 0, `^no blocks`, `^tenant "shpo" is unknown.*nearest: "shop"$`)
	s.prints(f("query {} -tenant shop,nwe"), 0, "^01", `^tenant "nwe" is unknown.*nearest: "new"$`)
	s.prints(f(`query {service_name="crat"} -tenant shop`), 0, `^no data in this time range has service_name="crat"; nearest: "cart"$`)
	s.prints([]string{"labels", "service_name", "-tenant", "shop", "-query", `{service_name="cart "}`}, 0, `"cart "; nearest: "cart"$`)
	s.prints(f("query {} -tenant shop -from -5000w -to -4999w"), 0, `^there is no data in this time range$`,
		`^tenant "shop" has data from 20\S+Z to 20\S+Z$`)
	s.prints(f(`query {service_name="cart",service_name!="cart"} -tenant shop`), 0, `satisfies all matchers at once$`)
	s.prints([]string{"tenants", "describe", "shop "}, 1, `tenant "shop " is unknown.*nearest: "shop"$`)
	s.prints(f("tenants describe shop,gone"), 1, `nearest: "gone", "shop"$`)
	if heavy := f(s.prints(f("tenants -load"), 0)); !slices.Contains(heavy, "shop") || slices.Contains(heavy, "shpo") {
		t.Errorf("the heavy tenants are %q", heavy)
	}

	s.await("the tenant's shards", func() bool { // Placement counts only segments.
		segment := history("shop", 1, 1)[0]
		segment.Tenant, segment.CompactionLevel, segment.StringTable = 0, 0, []string{"", "shop", "cart"}
		segment.Datasets[0].Name, segment.Datasets[0].Size = 2, 1<<19
		s.addInOrder([]*metastorev1.BlockMeta{segment})
		return strings.Contains(s.prints(f("tenants describe shop"), 0), "shards:     1 in use, 3 allowed")
	})

	s.prints(f("tenants delete shop -service cart -confirm shop/cart"), 0)
	s.prints(f(`query {service_name="cart"} -tenant shop`), 0, `^service "cart" of tenant "shop" was deleted at 20\S+Z$`)

	s.prints(f("tenants delete gone -confirm gone"), 0)
	s.prints(f("tenants describe gone"), 0, `^state: +was deleted`, `^\(whole tenant\) +20`)
	s.prints(f("query {} -tenant gone"), 0, `^tenant "gone" was deleted`)
	s.prints(f("usage -tenant gone"), 0, `^tenant "gone" was deleted`)
}

func TestServeSaysThatNothingExpires(t *testing.T) {
	s := startTenants(t, "overrides: {shop: {retention_period: 7d, skerry_max_stored_bytes: 4MiB}}", []string{"shop"},
		"-metastore.index.cleanup-interval", "0")
	out := s.prints(strings.Fields("tenants describe shop"), 0,
		`^retention_period +nothing expires +-metastore.index.cleanup-interval is 0; otherwise 7d$`, `^skerry_max_stored_bytes +nothing expires`)
	if strings.Contains(out, "size limit:") {
		t.Errorf("a size limit is shown as in force:\n%s", out)
	}
	s.prints(strings.Fields("retention plan -tenant shop"), 0, "^retention_period: nothing expires")
	s.prints(strings.Fields("retention plan"), 0, "nothing expires in group")
}
