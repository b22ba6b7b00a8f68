package pagetest

import (
	"net/url"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/skerrydb/skerry/cmd/internal/config"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/proto/selector"
)

// A worker takes a job, and is not heard of again.
func TestWorkerVanishes(t *testing.T) {
	t.Parallel()
	b := startBrowser(t)
	p := start(t, config.CommandServe, "-storage.filesystem.dir", t.TempDir())
	workers := metastorev1.NewCompactionServiceClient(p.conn)
	compactSegments(p, workers, func() *metastorev1.BlockMeta { return block("fresh", 1, 0) })
	for range 20 {
		p.add(block("fresh", 0, 0))
	}
	p.until("a second job", func() (string, bool) {
		response := must(workers.PollCompactionJobs(t.Context(), &metastorev1.PollCompactionJobsRequest{JobCapacity: 4}))
		return response.String(), len(response.GetCompactionJobs()) > 0
	})
	b.open(p, "/compaction", "Compaction keeps up", "ago 1 3 1", "running on 127.")
	p.await("/compaction", "No compaction-worker has polled")
	b.open(p, "/compaction", "Nothing is compacted or deleted", "start the compaction-workers", "ago 0 0 1")
	if len(b.missing([]string{"running on"})) == 0 {
		t.Error("the job is still shown as running")
	}
	b.open(p, "/", "No compaction-worker has polled", "Nothing is compacted or deleted", "start the compaction-workers")
}

func TestTimesAreUnambiguous(t *testing.T) {
	t.Parallel()
	b := startBrowser(t)
	p := start(t, config.CommandServe, "-storage.filesystem.dir", t.TempDir(), "-retention-period", "0")
	p.add(block("shop", 3, time.Since(time.Date(2025, 1, 1, 0, 5, 0, 0, time.UTC))))
	b.open(p, "/query?tenant=shop&from=2024-12-31&to=2025-01-02", "1 block", "2024-12-31 00:00:00 2025-01-02 00:00:00 UTC")

	b.open(p, "/events?all=shown", "starting: version")
	oldest := must(chromedp.Run(b.ctx, chromedp.Evaluate[string](`document.querySelector("tr:last-child td").innerText`)))
	b.follow(chromedp.SetValue(chromedp.CSS(`[name=since]`), oldest), chromedp.Click(chromedp.CSS("button")))
	b.inspect(oldest, "starting: version")
}

// The Query tab lists what the selector matches, and shows the cost of the request that Pyroscope sends for it.
func TestQueryCostIsThatOfPyroscope(t *testing.T) {
	t.Parallel()
	b := startBrowser(t)
	p := start(t, config.CommandServe, "-storage.filesystem.dir", t.TempDir())
	indexed := block("shop", 3, time.Minute)
	indexed.StringTable = append(indexed.StringTable, selector.IndexLabel, selector.IndexValue)
	indexed.Datasets = append(indexed.Datasets, &metastorev1.Dataset{
		Format: 1, Tenant: 1, MinTime: indexed.MinTime, MaxTime: indexed.MaxTime, Labels: []int32{1, 4, 5},
	})
	p.add(indexed)
	const sumOfReturned = `[...document.querySelectorAll("td:nth-child(7)")].reduce((sum, td) => sum + +td.textContent, 0)`
	for text, want := range map[string]int{`{service_name="other"}`: 0, `{service_name=~"other"}`: 1} {
		b.open(p, "/query?tenant=shop&selector="+url.QueryEscape(text), "0 blocks", "the request that Pyroscope sends")
		if got := must(chromedp.Run(b.ctx, chromedp.Evaluate[int](sumOfReturned))); got != want {
			t.Errorf("%s: the groups returned %d blocks, want %d", text, got, want)
		}
	}
}
