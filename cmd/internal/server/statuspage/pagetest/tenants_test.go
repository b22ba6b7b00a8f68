package pagetest

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/skerrydb/skerry/cmd/internal/config"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// startWithOverrides returns a server with one data group.
func startWithOverrides(t *testing.T, overrides string, more ...string) *process {
	file := filepath.Join(t.TempDir(), "overrides.yaml")
	if err := os.WriteFile(file, []byte(overrides), 0o644); err != nil {
		t.Fatal(err)
	}
	p := start(t, config.CommandServe, append(more, "-groups", "1", "-storage.filesystem.dir", t.TempDir(), "-runtime-config.file", file)...)
	p.await("/", "1 of 1")
	return p
}

func TestNamesThatMatchNothing(t *testing.T) {
	t.Parallel()
	b := startBrowser(t)
	p := startWithOverrides(t, "overrides: {new: {retention_period: 14d}}", "-tenants.allow-delete")
	for _, name := range []string{"shop", "gone", `<b>"&`, "=1+1"} {
		p.add(block(name, 3, time.Minute))
	}
	b.open(p, "/query?tenant=shpo", "0 blocks", `Tenant "shpo" is unknown`, `nearest: "shop"`)
	b.open(p, "/query?tenant=+shop+", "1 block")
	b.open(p, "/tenant?name=shop+", "is unknown", `nearest: "shop"`)
	b.open(p, "/query?tenant=shop,gone", `Tenant "shop,gone" is unknown`, `nearest: "gone", "shop"`)
	b.open(p, "/query?tenant=new", `Tenant "new" has an entry in the overrides file, but no data`)
	b.open(p, "/query?tenant=shop&selector="+url.QueryEscape(`{service_name="sevrice of shop"}`),
		`No data in this time range has service_name="sevrice of shop"; nearest: "service of shop"`)
	b.open(p, "/query?tenant="+url.QueryEscape(`<b>"&x`), `nearest: "<b>\"&"`)
	if _, body := p.get("/query?tenant=shop&from=-3h&to=-2h&selector=" + url.QueryEscape(`{service_name="service of shop"}`)); strings.Contains(body, "No data in") {
		t.Errorf("a right name is blamed for an empty time range:\n%s", body)
	}
	if _, body := p.get("/tenants?order=load"); strings.Contains(body, "shpo") || !strings.Contains(body, "name=shop") {
		t.Errorf("the heaviest tenants are wrong:\n%s", body)
	}

	b.open(p, "/tenant?name="+url.QueryEscape(`<b>"&x`), "is unknown")
	b.follow(chromedp.Click(chromedp.CSS(`main a[href^="tenant?"]`)))
	b.inspect(`<b>"& state has data`, `service of <b>"&`)
	b.open(p, "/tenant?name="+url.QueryEscape("=1+1"), "=1+1 state has data")
	b.open(p, "/tenant?name=new", "has an entry in the overrides file, but no data", "retention_period 14d overrides file",
		"skerry_query_timeout 15s -limits.query-timeout (default)")
	must(metastorev1.NewTenantServiceClient(p.conn).DeleteTenant(t.Context(), &metastorev1.DeleteTenantRequest{TenantId: "gone"}))
	b.open(p, "/tenant?name=gone", "was deleted, and has stored nothing since", "whole tenant")

	p.await("/tenants?search=one", "was deleted")
	b.open(p, "/tenants?search=+NE+", "gone was deleted, and has stored nothing since",
		"new has an entry in the overrides file, but no data")
	b.follow(chromedp.Click(chromedp.CSS(`a[href="tenant?name=new"]`)))
	b.inspect("retention_period 14d overrides file")

	// After Back, the form must have the selector of the result below it.
	b.open(p, "/query?tenant=shop", "1 block")
	b.follow(chromedp.SendKeys(chromedp.CSS("[name=selector]"), "x"), chromedp.Click(chromedp.CSS("button")))
	b.inspect("0 blocks")
	// A page that comes from the browser's cache has no load event to wait for.
	_, _ = chromedp.Run(b.ctx, chromedp.Evaluate[bool]("history.back(); true"))
	p.until("the previous page", func() (string, bool) {
		const back = `document.readyState == "complete" && document.body.innerText.includes("1 block")`
		done, err := chromedp.Run(b.ctx, chromedp.Evaluate[bool](back))
		return fmt.Sprint(err), done
	})
	b.inspect("1 block")
	if selector := must(chromedp.Run(b.ctx, chromedp.Evaluate[string](`document.querySelector("[name=selector]").value`))); selector != "{}" {
		t.Errorf("after Back the selector is %q", selector)
	}
}

func TestRetentionInForce(t *testing.T) {
	t.Parallel()
	const path = "/tenant?name=shop"
	off := startWithOverrides(t, "overrides: {shop: {retention_period: 7d}}", "-metastore.index.cleanup-interval", "0")
	off.await(path, "<td>nothing expires</td>")
	off.await(path, "cleanup-interval is 0; otherwise 7d")
	off.stop()

	shared := []string{"-storage.filesystem.dir", t.TempDir(), "-retention-period"}
	p := start(t, config.CommandServe, append(shared, "7d", "-groups", "1")...)
	p.await("/", "1 of 1")
	p.add(block("shop", 3, time.Minute))
	second := start(t, config.CommandNode, append(shared, "30d", "-join", p.nodeAddress)...)
	// With two nodes, the first remains the only voter, and so the leader.
	for _, viewer := range []*process{p, second, p, second} {
		viewer.until("the disagreement", func() (string, bool) {
			_, body := viewer.get(path)
			if strings.Contains(body, "<td>30d</td>") && !strings.Contains(body, `role="alert"`) {
				t.Fatalf("the period is not the leader's:\n%s", body)
			}
			return body, strings.Contains(body, "<td>7d</td>") && strings.Contains(body, "the nodes disagree: node ") && strings.Contains(body, " has 30d")
		})
	}
}

func TestPageAfterRemovalBySize(t *testing.T) {
	t.Parallel()
	const path = "/tenant?name=big"
	p := startWithOverrides(t, "overrides: {big: {skerry_max_stored_bytes: 4MiB}}", "-metastore.index.cleanup-interval", "1s")
	for day := range time.Duration(10) {
		p.add(block("big", 3, day*24*time.Hour), block("other", 3, day*24*time.Hour))
	}
	p.await(path, "250 % of 4MiB")
	p.until("an approval", func() (string, bool) {
		plan, err := p.admin.PlanRetention(t.Context(), &adminv1.PlanRetentionRequest{ByTenant: true, PlanId: "plan"})
		if err == nil {
			_, err = p.admin.ApproveRetention(t.Context(), &adminv1.ApproveRetentionRequest{PlanId: "plan"})
		}
		_, body := p.get(path)
		return fmt.Sprint(plan, err), strings.Contains(body, "100 % of 4MiB")
	})
	p.await(path, "4.0 MiB in 4 blocks")
	p.await("/tenants", "100 % of 4MiB")
	p.await("/tenant?name=other", "10.0 MiB in 10 blocks")
}
