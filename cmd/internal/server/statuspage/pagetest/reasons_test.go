package pagetest

import (
	"html"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/cmd/internal/config"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

var markup = regexp.MustCompile(`(<[^>]*>|\s)+`)

// reads waits until the text of a page matches all patterns, and returns that text.
func (p *process) reads(path string, patterns ...string) (text string) {
	p.Helper()
	p.until(path+" has "+strings.Join(patterns, " and "), func() (string, bool) {
		_, body := p.get(path)
		text = html.UnescapeString(markup.ReplaceAllString(body, " "))
		for _, pattern := range patterns {
			if !regexp.MustCompile(pattern).MatchString(text) {
				return text, false
			}
		}
		return text, true
	})
	return text
}

func (p *process) lacks(text string, unwanted ...string) {
	p.Helper()
	for _, words := range unwanted {
		if strings.Contains(text, words) {
			p.Errorf("%q is in: %s", words, text)
		}
	}
}

// replaceFile replaces a file at once, so that a node never reads a part of it.
func replaceFile(t *testing.T, path, content string) {
	if err := os.WriteFile(path+".new", []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		t.Fatal(err)
	}
}

func serviceBlock(tenant, service string, age time.Duration) *metastorev1.BlockMeta {
	b := block(tenant, 3, age)
	b.StringTable[2] = service
	return b
}

func TestSearchFindsTenantsWithoutData(t *testing.T) {
	t.Parallel()
	p := startWithOverrides(t, "overrides: {Team-New: {}, team-shop: {}, team-gone: {}, tean: {}}",
		"-tenants.allow-delete")
	tenants := metastorev1.NewTenantServiceClient(p.conn)
	p.add(block("team-shop", 3, time.Minute), block("team-gone", 3, time.Minute))
	for _, name := range []string{"team-gone", "team-back", "other"} {
		must(tenants.DeleteTenant(t.Context(), &metastorev1.DeleteTenantRequest{TenantId: name}))
	}
	p.until("new data of a deleted tenant", func() (string, bool) {
		request := &metastorev1.AddBlockRequest{Block: block("team-back", 3, 0)}
		_, _ = metastorev1.NewIndexServiceClient(p.conn).AddBlock(t.Context(), request) // It may precede the cutoff.
		stats := must(tenants.GetTenant(t.Context(), &metastorev1.GetTenantRequest{TenantId: "team-back"})).GetStats()
		return stats.String(), stats.GetDataIngested()
	})
	found := p.reads("/tenants?search=+TEAM", "Team-New has an entry in the overrides file, but no data",
		"team-gone was deleted", "team-shop 1 1.0 MiB", "team-back 1 1.0 MiB")
	p.lacks(found, "tean", "other was", "team-shop has", "team-back was", "No tenant")
	p.lacks(p.reads("/tenants?search=m-ne", "Team-New has an entry"), "No tenant")
	p.reads("/tenants?search=nobody", "No tenant name contains that text")
}

func TestEmptyQueriesHaveAReason(t *testing.T) {
	t.Parallel()
	p := startWithOverrides(t, "overrides: {}", "-tenants.allow-delete")
	old := serviceBlock("old", "cart", 2*time.Hour)
	p.add(old, serviceBlock("shop", "cart", time.Minute), serviceBlock("shop", "carts", time.Minute),
		serviceBlock("only", "cart", time.Minute))
	query := func(tenant, selector string) string {
		return "/query?" + url.Values{"tenant": {tenant}, "selector": {selector}}.Encode()
	}
	at := func(millis int64) string { return time.UnixMilli(millis).UTC().Format(time.RFC3339) }
	for _, selector := range []string{"{}", `{service_name="cart"}`, `{service_name!="cart"}`} {
		text := p.reads(query("old", selector), "0 blocks", "There is no data in this time range",
			`Tenant "old" has data from `+at(old.MinTime)+" to "+at(old.MaxTime))
		p.lacks(text, "all matchers")
	}
	for _, selector := range []string{`{service_name="cart",service_name="carts"}`, `{service_name!~"ca.*"}`} {
		text := p.reads(query("shop", selector), "none that satisfies all matchers at once", `Tenant "shop" has data from`)
		p.lacks(text, "no data in this", "No data in this")
	}
	p.reads(query("shop", `{service_name=cart}`), "has a mistake at `cart}`")

	for _, tenant := range []string{"shop", "only"} {
		deletion := must(p.admin.DeleteService(t.Context(), &adminv1.DeleteServiceRequest{Tenant: tenant, Service: "cart"}))
		text := p.reads(query(tenant, `{service_name="cart"}`), "0 blocks",
			`Service "cart" of tenant "`+tenant+`" was deleted at `+at(int64(deletion.GetUntil())))
		p.lacks(text, "nearest")
	}
	p.lacks(p.reads(query("shop", `{service_name="catrs"}`), `nearest: "carts"`), "was deleted")

	again := serviceBlock("shop", "cart", time.Minute)
	again.Id = ulid.MustNewDefault(time.Now().Add(time.Second)).String() // That is after the cutoff.
	p.add(again)
	p.lacks(p.reads(query("shop", `{service_name="cart",pod="x"}`), `has pod="x"`), "was deleted")
}

func TestEventFiltersIgnoreSpaces(t *testing.T) {
	t.Parallel()
	p := startWithOverrides(t, "overrides: {}", "-tenants.allow-delete")
	p.add(block("gone", 3, time.Minute))
	must(metastorev1.NewTenantServiceClient(p.conn).DeleteTenant(t.Context(), &metastorev1.DeleteTenantRequest{TenantId: "gone"}))
	p.reads("/events?tenant=+gone+&since=+1h+&until=+", "gone")
}

func TestEachRouterShowsItsOwnAnswerLimit(t *testing.T) {
	t.Parallel()
	p := startWithOverrides(t, "overrides: {small: {skerry_max_answer_bytes: 2MiB}}", "-grpc.max-answer-bytes", "4MiB",
		"-retention-max-stored-bytes", "10G")
	router := start(t, config.CommandRouter, "-join", p.nodeAddress, "-grpc.max-answer-bytes", "1MiB")
	for range 25 {
		p.add(serviceBlock("shop", strings.Repeat("x", 60<<10), time.Minute))
	}
	p.reads("/tenant?name=shop", "skerry_max_answer_bytes 4MiB -grpc.max-answer-bytes")
	p.reads("/tenant?name=small", "skerry_max_answer_bytes 2MiB overrides file")
	for _, tenant := range []string{"shop", "small"} {
		text := router.reads("/tenant?name="+tenant, "skerry_max_answer_bytes 1MiB -grpc.max-answer-bytes")
		p.lacks(text, "disagree")
	}
	p.reads("/query?tenant=shop", "25 blocks")
	router.reads("/query?tenant=shop", `too large for the limit of 1MiB \(-grpc.max-answer-bytes\)`)

	// A configured size is written in one way everywhere.
	p.reads("/settings", "retention-max-stored-bytes 10G flag")
	p.reads("/tenant?name=shop", "skerry_max_stored_bytes 10G ", "size limit 0 % of 10G")
	p.reads("/tenants", "0 % of 10G")
}

func TestInvalidLimitsAndNodesThatDisagree(t *testing.T) {
	t.Parallel()
	const (
		path = "/tenant?name=shop"
		good = "overrides:\n  shop:\n    skerry_max_reads: 7\n    skerry_query_timeout: 5s\n"
		kept = "previous value, kept because of an error in the overrides file: "
	)
	own, other, bucket := filepath.Join(t.TempDir(), "own.yaml"), filepath.Join(t.TempDir(), "other.yaml"), t.TempDir()
	replaceFile(t, own, good)
	replaceFile(t, other, good)
	p := start(t, config.CommandServe, "-groups", "1", "-storage.filesystem.dir", bucket, "-runtime-config.file", own)
	p.await("/", "1 of 1")
	// With two nodes, the first remains the only voter, and so the leader.
	second := start(t, config.CommandNode,
		"-join", p.nodeAddress, "-storage.filesystem.dir", bucket, "-runtime-config.file", other)
	p.lacks(second.reads(path, "skerry_max_reads 7 in each group overrides file"), "disagree", "error")

	replaceFile(t, other, strings.Replace(good, "7", "9", 1))
	replaceFile(t, own, `overrides:
  shop:
    skerry_max_reads: 9
    skerry_query_timeout: soon
    adaptive_placement_tenant_shards: 4
  new:
    skerry_query_timeout: later
`)
	for _, viewer := range []*process{p, second} {
		viewer.reads(path,
			"skerry_max_reads 7 in each group "+kept+`line 4: skerry_query_timeout of tenant "shop": "soon" is not a `+
				`duration: [^;]*; the nodes disagree: node \w+ has 9 in each group`,
			"skerry_query_timeout 5s "+kept+"line 4: ",
			// The tenant had no placement limits to keep, so the new one applies.
			"adaptive_placement_tenant_shards 4 overrides file; the nodes disagree")
	}
	p.reads("/tenant?name=new", `skerry_max_reads \d+ on each node -limits.max-reads \(default\)`,
		"skerry_query_timeout 15s -limits.query-timeout, because of an error in the overrides file: line 7: ")

	replaceFile(t, own, "overrides:\n  shop: {}\nskerry_max_reads: 1\n")
	p.reads(path, "skerry_max_reads 7 in each group "+kept+`[^;]*line 3: `,
		"adaptive_placement_tenant_shards 4 "+kept+`[^;]*line 3: `)

	replaceFile(t, own, strings.Replace(good, "7", "9", 1))
	p.lacks(p.reads(path, "skerry_max_reads 9 in each group overrides file"), "disagree", "error")
}
