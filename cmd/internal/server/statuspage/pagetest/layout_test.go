package pagetest

import (
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/skerrydb/skerry/cmd/internal/config"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

func TestRefreshKeepsTheFocus(t *testing.T) {
	t.Parallel()
	b := startBrowser(t)
	p := start(t, config.CommandServe)
	p.await("/", "1 of 1")
	// The logo and the first tab have the same address, and the focus must stay on the second of them.
	b.do(chromedp.Navigate(p.url+"/cluster"), chromedp.KeyEvent(kb.Tab+kb.Tab))
	const focus = `document.activeElement.tagName == "A" ? document.activeElement.innerText : "no link"`
	if got := must(chromedp.Run(b.ctx, chromedp.Evaluate[string](`window.old = true; `+focus))); got != "Overview" {
		t.Fatalf("the focus is on %s", got)
	}
	p.until("a refresh", func() (string, bool) {
		const refreshed = `!window.old && document.readyState == "complete"`
		done, err := chromedp.Run(b.ctx, chromedp.Evaluate[bool](refreshed))
		return "the old page", err == nil && done
	})
	b.do(chromedp.KeyEvent(kb.Tab))
	if got := must(chromedp.Run(b.ctx, chromedp.Evaluate[string](focus))); got != "Cluster" {
		t.Errorf("after a refresh, Tab leads to %s", got)
	}
}

// brokenNames is a script that lists the words and addresses in tables that span two lines. A sentence may be broken
// at a hyphen, but a name in a cell of its own may not.
const brokenNames = `{
	const broken = [], texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
	for (let text; text = texts.nextNode(); ) {
		const cell = text.parentElement.closest("td");
		for (const word of cell ? text.data.matchAll(cell.matches(".wrap") ? /[^\s-]+/g : /\S+/g) : []) {
			const range = new Range();
			range.setStart(text, word.index);
			range.setEnd(text, word.index + word[0].length);
			if (word[0].length <= 26 && range.getClientRects().length > 1) broken.push(word[0]);
		}
	}
	broken.join(" ");
}`

func TestNamesStayWholeOnAPhone(t *testing.T) {
	t.Parallel()
	const name = "checkout_production_europe"
	b := startBrowser(t)
	p := start(t, config.CommandServe, "-storage.filesystem.dir", t.TempDir())
	for range 25 {
		p.add(block(name, 1, time.Minute), block("payments-staging-us-east", 2, time.Minute))
	}
	p.until("a job", func() (string, bool) {
		request := &metastorev1.PollCompactionJobsRequest{JobCapacity: 1}
		response := must(metastorev1.NewCompactionServiceClient(p.conn).PollCompactionJobs(t.Context(), request))
		return response.String(), len(response.GetCompactionJobs()) > 0
	})
	p.await("/tenants", name)
	for path, text := range map[string]string{
		"/tenants": name, "/tenant?name=" + name: name, "/compaction": name, "/events?all=shown": "starting: version",
		"/events": "Blocks were imported", "/cluster": "Groups", "/settings": "replication-factor",
	} {
		b.open(p, path, text)
		b.do(chromedp.EmulateViewport(390, 800))
		if broken := must(chromedp.Run(b.ctx, chromedp.Evaluate[string](brokenNames))); broken != "" {
			t.Errorf("%s breaks these: %s", path, broken)
		}
	}
}
