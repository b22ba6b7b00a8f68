package events

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func kept(dir string) *History {
	h := New()
	h.Keep("node-a", dir)
	return h
}

func listed(t *testing.T, h *History, request *nodev1.ListEventsRequest) string {
	t.Helper()
	response, err := h.List(request)
	if err != nil {
		t.Fatal(err)
	}
	var texts []string
	for _, e := range response.Events {
		texts = append(texts, e.Describe())
	}
	return strings.Join(texts, "|")
}

func flush(t *testing.T, h *History, last bool) {
	t.Helper()
	if err := h.Flush(last); err != nil {
		t.Fatal(err)
	}
}

func TestLogLinesOutlastARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, h := filepath.Join(t.TempDir(), Folder), New()
		log := h.Tee(zap.NewNop())
		log.Info("early", Process.Field(General, nil))
		h.Keep("node-a", dir)
		for _, line := range []func(){
			func() { log.Info("no event") },
			func() { log.With(zap.Uint64("group", 12)).Info("elected", Election.Field(Elected, nil)) },
			func() { log.Warn("slow", zap.String("tenant", "shop")) },
			func() {
				h.Add(&nodev1.Event{Kind: "operator", Source: "router r:1", Text: `delete "shop" {"group_ids":["1","2"]}`})
			},
		} {
			time.Sleep(time.Minute)
			line()
		}
		flush(t, h, false)
		if info, err := os.Stat(fileOf(dir, Operator)); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("the file is not private: %v, %v", info, err)
		}
		const deletion = `delete "shop" {"group_ids":["1","2"]}`
		for request, want := range map[*nodev1.ListEventsRequest]string{
			{}:                              "early|elected: group 12|slow: tenant shop|" + deletion,
			{Limit: 1}:                      deletion,
			{GroupId: 12}:                   "elected: group 12",
			{GroupId: 2}:                    deletion,
			{Tenant: "shop"}:                "slow: tenant shop|" + deletion,
			{Tenant: "sho"}:                 "",
			{Node: "node", Kind: "process"}: "early",
			{Node: "node", Since: time.Now().Add(-90 * time.Second).UnixNano()}: "slow: tenant shop",
		} {
			if got := listed(t, kept(dir), request); got != want {
				t.Errorf("%v: got %q, want %q", request, got, want)
			}
		}
	})
}

// This tests the invariant storms-are-summed-up.
func TestStormIsSummedUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		h := kept(dir)
		for range 1000 {
			h.Add(&nodev1.Event{Kind: "election", Text: "elected"})
			time.Sleep(time.Millisecond)
		}
		want := strings.Repeat("elected|", keptPerPeriod) + "elected (and 995 more like it before)"
		if got := listed(t, h, &nodev1.ListEventsRequest{}); got != want {
			t.Errorf("during the storm: %.200s", got)
		}
		time.Sleep(period)
		flush(t, h, false)
		if got := listed(t, kept(dir), &nodev1.ListEventsRequest{}); got != want {
			t.Errorf("after the storm: %.200s", got)
		}
	})
}

func TestDifferentEventsAreAllKept(t *testing.T) {
	h := kept(t.TempDir())
	for _, name := range strings.Split("abcdefgh", "") {
		h.Add(&nodev1.Event{Kind: "data", Text: "deleted", Fields: map[string]string{"tenant": name}})
		h.Add(&nodev1.Event{Kind: "process", Text: "starting", Source: "router " + name})
	}
	if got := listed(t, h, &nodev1.ListEventsRequest{}); strings.Count(got, "|") != 15 {
		t.Errorf("got %s", got)
	}
}

func TestNewNodeAdoptsChanges(t *testing.T) {
	const node = "5f0c21aa-0000-4000-8000-000000000000"
	old, dir := kept(t.TempDir()), t.TempDir()
	old.Add(&nodev1.Event{Kind: "warning", Text: "slow"})
	old.Add(&nodev1.Event{Kind: "operator", Text: "drain", Fields: map[string]string{"who": "alice", "request": `{"node_id":"` + node + `"}`}})
	for range 2 {
		h := kept(dir)
		if err := h.Adopt(old.List); err != nil {
			t.Fatal(err)
		}
		flush(t, h, true)
	}
	if stored, _ := os.ReadFile(fileOf(dir, Operator)); strings.Count(string(stored), "drain") != 1 {
		t.Errorf("the node has stored %s", stored)
	}
	// A filter finds the node, and reveals nothing that is redacted.
	for filter, want := range map[string]bool{node[:8]: true, "alice": false, "node_id": false, "slow": false} {
		if got := listed(t, kept(dir), &nodev1.ListEventsRequest{Node: filter}); (got != "") != want {
			t.Errorf("%s: got %q", filter, got)
		}
	}
}

func TestFloodPushesOutOnlyItsKind(t *testing.T) {
	dir := t.TempDir()
	h := kept(dir)
	h.Add(&nodev1.Event{Kind: "operator", Text: "pause"})
	for i := range 3 * fileBytesMax / textBytesMax {
		h.Add(&nodev1.Event{Kind: "warning", Text: fmt.Sprint(i, strings.Repeat("x", 2*textBytesMax))})
		if i%500 == 0 {
			flush(t, h, true)
		}
	}
	files, _ := filepath.Glob(filepath.Join(dir, "warning*"))
	for _, name := range files {
		if info, _ := os.Stat(name); len(files) != 2 || info.Size() > fileBytesMax*5/4 {
			t.Errorf("%s of %v has %d bytes", name, files, info.Size())
		}
	}
	if got := listed(t, kept(dir), &nodev1.ListEventsRequest{Kind: "operator"}); got != "pause" {
		t.Errorf("got %q", got)
	}
}

func TestTornLineHarmsNoOther(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(fileOf(dir, Process), []byte("\n"+`{"at":5,"id":"x","te`), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := kept(dir).Record(&nodev1.Event{Kind: "process", Text: "starting"}); err != nil {
		t.Fatal(err)
	}
	if got := listed(t, kept(dir), &nodev1.ListEventsRequest{}); got != "starting" {
		t.Errorf("got %q", got)
	}
	if err := kept(dir).Record(&nodev1.Event{Kind: "../identity"}); err == nil {
		t.Error("a kind may name any file")
	}
}

// This tests the invariant events-delay-nothing. The bubble fails if Add blocks.
func TestStoreThatHangsOrFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, results := New(), make(chan error)
		var stored []string
		h.Forward("router", func(e *nodev1.Event) error {
			err := <-results
			if err == nil {
				stored = append(stored, e.Text)
			}
			return err
		})
		ctx, stop := context.WithCancel(t.Context())
		go h.Run(ctx)
		for i := range 3 * waitingMax {
			h.Add(&nodev1.Event{Kind: "warning", Text: fmt.Sprint(i)})
		}
		h.Add(&nodev1.Event{Kind: "operator", Text: "pause"})
		results <- errors.New("no node responds")
		close(results)
		time.Sleep(2 * retryPause)
		stop()
		synctest.Wait()
		all := strings.Join(stored, "|")
		if len(stored) > waitingMax+10 || !strings.HasPrefix(all, "0|1|") || !strings.Contains(all, "|pause|"+lostText) {
			t.Errorf("%d events were stored: %.20s … %s", len(stored), all, all[len(all)-200:])
		}
	})
}
