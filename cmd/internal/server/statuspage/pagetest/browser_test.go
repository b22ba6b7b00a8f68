package pagetest

import (
	"context"
	"flag"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

var screenshots = flag.String("screenshots", "", "folder for a screenshot of each page that the browser tests visit")

// browser is a headless Chromium that can reach only this machine.
type browser struct {
	t      *testing.T
	ctx    context.Context
	visits int
}

func startBrowser(t *testing.T) *browser {
	t.Helper()
	slowtest.Skip(t)
	path, err := exec.LookPath("chromium")
	if err != nil {
		fmt.Fprintln(os.Stderr, "SKIPPED: there is no chromium to test the status page with")
		t.Skip("there is no chromium")
	}
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path), chromedp.NoSandbox, chromedp.WSURLReadTimeout(2*time.Minute),
		chromedp.Flag("no-proxy-server", true), chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.*"))
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewExecAllocator(ctx, options...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	return &browser{t: t, ctx: ctx}
}

func (b *browser) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	if err := chromedp.Do(b.ctx, steps...); err != nil {
		b.t.Fatal(err)
	}
}

// follow runs steps that lead to another page.
func (b *browser) follow(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	if _, err := chromedp.RunResponse(b.ctx, steps...); err != nil {
		b.t.Fatal(err)
	}
}

// open loads a page without refreshes, and inspects it.
func (b *browser) open(p *process, path string, texts ...string) {
	b.t.Helper()
	separator := "?"
	if strings.Contains(path, "?") {
		separator = "&"
	}
	// On a busy machine a call of the page may time out, so the page gets some more attempts.
	for range 5 {
		b.do(chromedp.Navigate(p.url + path + separator + "refresh=off"))
		if len(b.missing(texts)) == 0 {
			break
		}
	}
	b.inspect(texts...)
}

func (b *browser) missing(texts []string) (missing []string) {
	shown := must(chromedp.Run(b.ctx, chromedp.Evaluate[string]("document.body.innerText")))
	shown = strings.Join(strings.Fields(shown), " ")
	for _, text := range texts {
		if !strings.Contains(shown, text) {
			missing = append(missing, fmt.Sprintf("%q in:\n%.3000s", text, shown))
		}
	}
	return missing
}

// flaws is a script that lists the defects of a page, such as injected elements or horizontal overflow.
const flaws = `[
	document.querySelector("script:not(body > #keep-focus), iframe, main img, [onerror], [style]") &&
		"an element or attribute that a name has injected",
	document.documentElement.scrollWidth > innerWidth && "content that is wider than the window",
	[...document.querySelectorAll("th")].some(th => th.innerText == "State" && th.getBoundingClientRect().right > innerWidth) &&
		"a State column that is out of sight",
	getComputedStyle(document.body).margin != "0px" && "no style sheet",
	document.body.innerText.includes("\u202e") && "a character that reverses text",
	document.documentElement.outerHTML.match(/ZgotmplZ|NaN|%!/) && "a value that was not formatted",
	document.documentElement.outerHTML.length > 1e6 && "more than a million characters",
	performance.getEntriesByType("resource").some(r => !r.name.startsWith(location.origin)) && "a resource from another host",
].filter(Boolean).join(", ")`

// inspect checks the current page in a light desktop window, and on a dark phone.
func (b *browser) inspect(texts ...string) {
	b.t.Helper()
	location := must(chromedp.Run(b.ctx, chromedp.Evaluate[string]("location.pathname")))
	b.visits++
	for _, screen := range []struct {
		width  int64
		scheme string
	}{{375, "dark"}, {1280, "light"}} {
		b.do(chromedp.EmulateViewport(screen.width, 800))
		must(chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: screen.scheme}},
		}))
		if found := must(chromedp.Run(b.ctx, chromedp.Evaluate[string](flaws))); found != "" {
			b.t.Errorf("%s at %d pixels has %s", location, screen.width, found)
		}
		if *screenshots == "" {
			continue
		}
		name := fmt.Sprintf("%s-%02d-%s-%d.png", b.t.Name(), b.visits, location[1:], screen.width)
		if err := os.WriteFile(filepath.Join(*screenshots, name), must(chromedp.Run(b.ctx, chromedp.FullScreenshot(100))), 0o644); err != nil {
			b.t.Fatal(err)
		}
	}
	for _, text := range b.missing(texts) {
		b.t.Errorf("%s lacks %s", location, text)
	}
}

func TestEmptyCluster(t *testing.T) {
	t.Parallel()
	b := startBrowser(t)
	waiting := start(t, config.CommandNode)
	b.open(waiting, "/", "Nothing can be written or queried", "no-cluster", "skerry init")
	b.open(waiting, "/cluster", "The cluster cannot be shown")
	b.open(waiting, "/settings", "The cluster's settings are not known", "data-dir")

	p := start(t, config.CommandServe, "-storage.filesystem.dir", t.TempDir())
	p.await("/", "The cluster is healthy")
	p.await("/tenants", "No tenant has data yet")
	b.open(p, "/", "The cluster is healthy", "1 of 1", "never")
	b.open(p, "/cluster", "There is no load", "No range is being moved")
	b.open(p, "/tenants", "No tenant has data yet")
	b.open(p, "/tenant?name=nobody", "is unknown")
	b.open(p, "/query", "Find blocks")
	b.open(p, "/query?tenant=nobody", "0 blocks")
	b.open(p, "/query?tenant=nobody&selector={", "invalid query")
	b.open(p, "/query?tenant=nobody&from=yesterday", "From: ")
	b.open(p, "/block?id=01J8E68YM0Z2RRKCY9SYGX3054&shard=1", "no such block")
	b.open(p, "/compaction", "No blocks are waiting", "No job has failed")
	b.open(p, "/settings", "replication-factor", "storage.filesystem.dir")
}

var hostileNames = []string{
	`<script>alert(1)</script><img src=x onerror=alert(1)>`, `"quoted' & $(name)`, "שלום עולם 123", "report\u202egnp.exe", strings.Repeat("w", 500),
}

// TestNormalAndBrokenCluster also tests the invariant names-stay-text.
func TestNormalAndBrokenCluster(t *testing.T) {
	t.Parallel()
	b := startBrowser(t)
	overrides := filepath.Join(t.TempDir(), "overrides.yaml")
	if err := os.WriteFile(overrides, []byte("overrides: {shop: {retention_period: 90d, skerry_max_reads: 7}}"), 0o644); err != nil {
		t.Fatal(err)
	}
	shared := []string{"-storage.filesystem.dir", t.TempDir(), "-runtime-config.file", overrides}
	p := start(t, config.CommandServe, append(shared, "-zone", "a")...)
	p.await("/", "1 of 1")
	second := start(t, config.CommandNode, append(shared, "-zone", "b", "-join", p.nodeAddress)...)
	third := start(t, config.CommandNode, append(shared, "-zone", "c", "-join", p.nodeAddress)...)
	router := start(t, config.CommandRouter, "-join", p.nodeAddress)
	for i := range 30 {
		p.add(block("shop", 3, time.Duration(i)*20*time.Minute), block("archive", 3, 72*time.Hour), block("archive", 3, 96*time.Hour))
	}
	for _, name := range hostileNames {
		p.add(block(name, 3, time.Minute), block(name, 2, time.Minute))
	}
	// One job makes an unindexed block of a new tenant, and the result of another job is refused.
	workers := metastorev1.NewCompactionServiceClient(second.conn)
	compactSegments(second, workers, func() *metastorev1.BlockMeta { return block("fresh", 1, 0) })
	compactSegments(second, workers, func() *metastorev1.BlockMeta { return &metastorev1.BlockMeta{Id: "no id"} })
	p.until("a chart of writes", func() (string, bool) {
		must(metastorev1.NewIndexServiceClient(p.conn).AddBlock(t.Context(), &metastorev1.AddBlockRequest{Block: block("live", 3, 0)}))
		_, body := router.get("/")
		return body, strings.Contains(body, "<h3>Write latency") && !strings.Contains(body, "Write latency, p99</h3><span><b>–")
	})
	p.until("three voters in all groups", func() (string, bool) {
		_, body := p.get("/cluster")
		// A healthy cluster has a worker.
		_, _ = workers.PollCompactionJobs(t.Context(), &metastorev1.PollCompactionJobsRequest{})
		_, overview := p.get("/")
		return body + overview, strings.Count(body, "<small>lag ") == 2*5 &&
			strings.Contains(overview, "The cluster is healthy") && !strings.Contains(overview, "finding")
	})
	p.await("/tenant?name=fresh", "1.0 MiB in 1 block")
	p.await("/tenant?name=fresh", "service of fresh")
	p.await("/tenants", "fresh")
	first := must(p.admin.Status(t.Context(), nil)).GetMap().GetRanges()[0]
	p.operate(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_Split{Split: &nodev1.SplitAction{RangeId: first.GetRangeId()}}})

	b.open(router, "/", "3 of 3", "data format", "Dead letters waiting", "Bucket requests", "Segment-writers 1", "Compaction-workers 1")
	b.open(router, "/events?all=shown", "starting: version", "elected the group's leader", "split: from 127.0.0.1")
	b.open(router, "/events?until=1h", "None.")
	b.open(router, "/events?kind=operator", "A change was made: split (", " UTC")
	b.open(router, "/events", "joined the cluster", "A change was made: split (")
	b.follow(chromedp.SetValue(chromedp.CSS(`[name=tenant]`), "nobody"), chromedp.Click(chromedp.CSS("button")))
	b.inspect("None.")
	p.await("/", `<path class="event"`)
	b.open(router, "/cluster", "Zone a", "Zone b", "Zone c", "Streams of segments", "split in group", "Memory", "up for", "leads")
	must(workers.PollCompactionJobs(t.Context(), &metastorev1.PollCompactionJobsRequest{JobCapacity: 1}))
	b.open(p, "/compaction", "some jobs have failed", "result refused, failure 1", "Level 2", hostileNames[0])
	b.open(p, "/tenants?order=growth&search=o", "shop 30 30.0 MiB +30.0 MiB", "Groups")
	b.open(p, "/tenants", "archive 60 60.0 MiB +0 B", hostileNames[0], hostileNames[2], `"report\u202egnp.exe"`)
	b.follow(chromedp.Click(chromedp.CSS(`a[href="tenant?name=shop"]`)))
	b.inspect("service of shop 30 30.0 MiB +30.0 MiB", "index and metadata 30 0 B", "retention_period 90d overrides file",
		"skerry_max_reads 7 in each group")
	b.follow(chromedp.Click(chromedp.CSS(`a[href^="query?"]`)))
	b.inspect("30 blocks", "Level 3", "Blocks tested")
	b.follow(chromedp.SetValue(chromedp.CSS(`[name=from]`), "-30m"), chromedp.Click(chromedp.CSS("button")))
	b.inspect("2 blocks")
	b.follow(chromedp.Click(chromedp.CSS(".timeline rect")))
	b.inspect("Block ", `{service_name="service of shop"}`)
	for _, name := range hostileNames {
		shown := strings.ReplaceAll(name, "\u202e", `\u202e`)
		b.open(p, "/tenant?name="+url.QueryEscape(name), "service of "+shown, "2.0 MiB")
		b.follow(chromedp.Click(chromedp.CSS(`a[href^="query?"]`)))
		b.inspect("2 blocks")
		b.follow(chromedp.Click(chromedp.CSS(`td a[href^="block?"]`)))
		b.inspect("service of " + shown)
	}
	injected := `document.head.append(Object.assign(document.createElement("script"), {text: "window.ran = true"})); window.ran === true`
	if must(chromedp.Run(b.ctx, chromedp.Evaluate[bool](injected))) {
		t.Error("the security policy allows an inline script")
	}

	third.stop()
	second.stop()
	p.await("/", "directory-unavailable")
	p.await("/tenants", "Some tenants cannot be listed")
	b.open(p, "/", "2 of 3 nodes are down", "All queries and writes fail", "directory-unavailable", "1 of 3", "skerry recover")
	b.open(p, "/cluster", "2 of 3 nodes are down", "no response", "Unknown: the directory group does not respond", "Streams of segments",
		"the probe of groups", "skerry recover")
	b.open(p, "/events", "could not be asked", "A change was made: split (")
	b.open(p, "/tenants", "Some tenants cannot be listed")
	b.open(p, "/tenant?name=shop", "The tenant's size is not known")
	b.open(p, "/query?tenant=shop", "The query failed")
	b.open(p, "/compaction", "The state of compaction is not known")
	b.open(p, "/settings", "replication-factor")
}

// compactSegments adds the segments of one job, and reports a result for that job.
func compactSegments(p *process, workers metastorev1.CompactionServiceClient, result func() *metastorev1.BlockMeta) {
	p.Helper()
	for range 20 {
		p.add(block("fresh", 0, 0))
	}
	request := &metastorev1.PollCompactionJobsRequest{JobCapacity: 1}
	p.until("a job", func() (string, bool) {
		response, err := workers.PollCompactionJobs(p.Context(), request)
		if err != nil || len(response.GetCompactionJobs()) == 0 || response.GetCompactionJobs()[0].GetCompactionLevel() > 0 {
			return fmt.Sprint(err), false
		}
		job := response.GetCompactionJobs()[0]
		request = &metastorev1.PollCompactionJobsRequest{StatusUpdates: []*metastorev1.CompactionJobStatusUpdate{{
			Name: job.GetName(), Token: response.GetAssignments()[0].GetToken(), Status: metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS,
			CompactedBlocks: &metastorev1.CompactedBlocks{
				SourceBlocks: &metastorev1.BlockList{Shard: job.GetShard(), Blocks: job.GetSourceBlocks()}, NewBlocks: []*metastorev1.BlockMeta{result()},
			},
		}}}
		return "", true
	})
	p.until("a report", func() (string, bool) {
		_, err := workers.PollCompactionJobs(p.Context(), request)
		return fmt.Sprint(err), err == nil
	})
}

func TestHugeCluster(t *testing.T) {
	b := startBrowser(t)
	p := startHuge(t)
	b.open(p, "/", "102,000")
	b.open(p, "/cluster", " ranges", "split in group")
	b.open(p, "/tenants", "tenant-077777 2,001", "Page 1 of 2,000")
	b.follow(chromedp.Click(chromedp.CSS("a[rel=next]")))
	b.inspect("Page 2 of 2,000", "tenant-000049")
	b.follow(chromedp.SetValue(chromedp.CSS("[name=search]"), "T-09999"), chromedp.Click(chromedp.CSS("button")))
	b.inspect("tenant-099990", "tenant-099999")
	b.open(p, "/tenant?name=tenant-077777", "2,001")
	b.open(p, "/query?tenant=tenant-077777&from=-24h", "2,001 blocks", "the newest 1,000 are drawn")
	b.open(p, "/compaction", "Backlog")
	b.open(p, "/settings", "groups 8 flag")
}
