package main

import (
	"fmt"
	"html"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
)

var htmlTags = regexp.MustCompile(`<[^>]*>`)

// pageText returns the words of a status page.
func pageText(t *testing.T, url string) string {
	t.Helper()
	response, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(strings.Fields(html.UnescapeString(htmlTags.ReplaceAllString(string(body), " "))), " ")
}

// awaitText waits until a text matches a pattern. It must then not match the other one.
func awaitText(t *testing.T, read func() string, want, never string) {
	t.Helper()
	var text string
	defer func() {
		if t.Failed() {
			t.Log(text)
		}
	}()
	soon(t, want, func() bool {
		text = read()
		return regexp.MustCompile("(?s)" + want).MatchString(text)
	})
	if found := regexp.MustCompile(never).FindString(text); found != "" {
		t.Fatalf("%q is untrue", found)
	}
}

func startThree(t *testing.T) []*process {
	t.Helper()
	var nodes []*process
	var addresses []string
	for i := range 3 {
		nodes = append(nodes, newNode(t, t.TempDir(), 11+i))
		nodes[i].start()
		addresses = append(addresses, nodes[i].node)
	}
	mustSkerry(t, "init", "-nodes", strings.Join(addresses, ","), "-groups", "2")
	return nodes
}

// The page and doctor agree on what can be done while three nodes lose their quorum, and get it back.
func TestQuorumIsLostAndReturns(t *testing.T) {
	nodes := startThree(t)
	first := nodes[0]
	page := func(path string) func() string {
		return func() string { return pageText(t, "http://"+first.http+path+"?refresh=off") }
	}
	doctor := func() string {
		_, said := skerry(t, "doctor", "-addr", first.grpc)
		return said
	}
	awaitText(t, page("/"), "The cluster is healthy", "catching up")

	nodes[2].kill()
	for _, read := range []func() string{page("/"), doctor} {
		awaitText(t, read, "3 replicas missing, and none can be rebuilt: there is no spare node", "starts in")
	}

	nodes[1].kill()
	awaitText(t, func() string {
		skerry(t, "query", "{}", "-tenant", "shop", "-timeout", "1s", "-addr", first.grpc)
		return page("/")()
	}, "calls have been failing for .* has no quorum", "starts in")
	for _, read := range []func() string{page("/"), page("/cluster"), doctor} {
		awaitText(t, read, `2 of 3 nodes are down\. All queries and writes fail.* the probe of groups 2, 3 failed.*`+
			`start the listed nodes[^\n]* lost for good: +skerry recover -from `+first.node, "too old|starts in")
	}

	skerry(t, "query", "{}", "-tenant", "shop", "-timeout", "1s", "-addr", first.grpc) // The run of failures goes on.
	nodes[1].start()
	nodes[2].start()
	for _, read := range []func() string{page("/"), page("/cluster"), doctor} {
		awaitText(t, read, "nodes have just started, and are catching up", "start the|skerry recover")
	}
}

// A rebalance that an operator stops has not failed, and keeps its progress.
func TestStoppedRebalance(t *testing.T) {
	s := startServe(t, t.TempDir(), "-groups", "4")
	for i := range 8 {
		tenant := fmt.Sprint("tenant-", i)
		s.addInOrder(history(tenant, 1, 300))
		s.says("tenants move "+tenant+" -to 2 -wait", "")
	}
	says := func(command string) func() string {
		return func() string { return s.says(command, "(?s).*")[0] }
	}
	s.says("rebalance start -rate 64KiB -moves 1 -actor ada", "")
	// The pause holds a move, so that the stop has one to end.
	soon(t, "a move is paused after another one is done", func() bool {
		if !regexp.MustCompile(`(?s)\n[1-9] of \d+ moves made.* moving`).MatchString(says("rebalance status")()) {
			return false
		}
		s.says("rebalance pause", "")
		if strings.Contains(says("operations")(), " paused ") {
			return true
		}
		s.says("rebalance resume", "")
		return false
	})
	made := s.says("rebalance status", `^[1-9] of \d+ moves made`)[0]
	s.says("rebalance stop -wait -actor bo -reason enough", "")

	awaitText(t, says("rebalance status"), `rebalance \d+ is stopped.*: requested by ada.*: requested by bo: enough\n`+made, "failed")
	awaitText(t, says("operations"), "move +stopped", "failed")
	awaitText(t, func() string { return pageText(t, s.http+"/cluster") },
		"Last rebalance: stopped "+made+" requested by bo: enough.* stopped with rebalance [0-9]+", "failed")
	awaitText(t, says("events"), `Rebalance \d+ was stopped by bo \(`+made+`\), with the reason "enough"`, `failed|reason "(ada|requested)`)
	s.says("operations -o json", `"state": "failed"`)
	if pending := s.metric("skerry_rebalance_pending_moves"); pending != 0 {
		t.Errorf("%v moves are pending", pending)
	}

	// The directory keeps only the latest rebalance, so these replace each other.
	for _, who := range []string{"cy", "di"} {
		s.says("rebalance start -rate 64KiB -moves 1", "")
		awaitText(t, says("rebalance status"), `\n\d+ of [1-9]\d* moves made`, "") // It may have had to plan anew.
		s.says("rebalance stop -actor "+who, "")
	}
	s.says("rebalance start -rate 1GiB -wait", "")
	awaitText(t, says("events"),
		`was stopped by cy \(\d+ of \d+ moves made\).* was stopped by di \(\d+ of .* has finished, with`,
		`(?s)stopped by bo.*stopped by bo`)
	s.stop()
}

// The last node still names leaders for a moment, and may lead groups itself.
func TestTwoNodesAreKilledAtOnce(t *testing.T) {
	nodes := startThree(t)
	page := func() string { return pageText(t, "http://"+nodes[0].http+"/?refresh=off") }
	awaitText(t, page, "The cluster is healthy", "catching up")
	nodes[1].kill()
	nodes[2].kill()
	awaitText(t, page, "", `partial-queries|still work|% of the|takes part in Raft|are running, but`)
	awaitText(t, page, `2 of 3 nodes are (down|unreachable from this router)\. All queries and writes fail`,
		"partial-queries")
}
