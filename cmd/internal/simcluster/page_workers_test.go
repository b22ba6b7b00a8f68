package simcluster

import (
	"context"
	"fmt"
	"html"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/server/statuspage"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// The page shows a worker that compacts a segment every second, and what that costs. The leaders then change, compaction
// is paused, and the worker vanishes with a job.
func TestPageFollowsWorkers(t *testing.T) {
	slowtest.Skip(t)
	play(t, clusterv1.MaxFormat, func(s scene, c *cluster) {
		pages, tags := statuspage.New(statuspage.Options{Conn: c.conn, Public: true, Log: s.log}), regexp.MustCompile(`<[^>]*>`)
		// shows waits until a page matches a pattern. It must then not match the other one.
		shows := func(path, want, never string) {
			t.Helper()
			var text string
			s.must(await(s.life, 7*time.Minute, func() error {
				page := httptest.NewRecorder()
				pages.ServeHTTP(page, httptest.NewRequest("GET", path+"?refresh=off", nil))
				text = strings.Join(strings.Fields(html.UnescapeString(tags.ReplaceAllString(page.Body.String(), " "))), " ")
				if !regexp.MustCompile(want).MatchString(text) {
					return fmt.Errorf("%s does not match %q: %s", path, want, text)
				}
				return nil
			}))
			if regexp.MustCompile(never).MatchString(text) {
				t.Errorf("%s matches %q: %s", path, never, text)
			}
		}
		control := func(action nodev1.ControlCompactionRequest_Action) {
			_, err := ask(s.life, c.admin.ControlCompaction, &adminv1.ControlCompactionRequest{Action: action})
			s.must(err)
		}
		changeLeader := func(group uint64) {
			action := &nodev1.OperateRequest_TransferLeader{TransferLeader: &nodev1.TransferLeaderAction{GroupId: group}}
			_, err := c.operate(s.life, &nodev1.OperateRequest{Action: action})
			s.must(err)
		}
		working, stopWorker := context.WithCancel(s.life)
		defer stopWorker()
		s.processes.Go(func() { (&worker{simulation: s.simulation, jobs: map[string]*job{}}).run(working) })
		writing, stopWriter := context.WithCancel(s.life)
		written := make(chan struct{})
		defer func() { stopWriter(); <-written }()
		go func() {
			defer close(written)
			for sleep(writing, time.Second) {
				_ = s.addBlock(c, "", 0) // A change of the leader may fail one.
			}
		}()

		const running = `Free slots Jobs done \S+ \S+( ms)? ago 1 5 [1-9]`
		shows("/compaction", `Compaction keeps up.*`+running, "no compaction-worker")
		shows("/", `Bucket requests 1\d USD a month at S3's prices, for (0\.9|1\.\d) PUTs/s`, "unknown")

		changeLeader(2)
		shows("/", `Bucket requests 1\d USD .* as of \d+s ago: the leader of group 2 has counted for less than two`,
			"compaction (is|has)")

		control(nodev1.ControlCompactionRequest_ACTION_PAUSE)
		shows("/", `compaction is paused.* skerry compaction resume.* which is paused in group 2`, `import\b`)
		shows("/compaction", `Compaction is paused.* skerry compaction resume`, `import\b`)
		// The backlog becomes late. With small jobs, it then lasts for several polls.
		s.must(c.changeSettings(s.life, func(s *clusterv1.Settings) { s.JobSegments = clusterv1.MinJobSegments }))
		sleep(s.life, 6*time.Minute)
		control(nodev1.ControlCompactionRequest_ACTION_RESUME)
		for _, path := range []string{"/", "/compaction"} {
			shows(path, `Compaction is late: the workers are catching up.* nothing if`, "too slow|no worker takes")
		}
		shows("/compaction", "Compaction keeps up", "catching up")

		shows("/compaction", running, "paused")
		stopWorker()
		shows("/compaction", `No compaction-worker has polled for 3\ds\. Nothing is compacted.* ago 0 0 [1-9]`, `keeps up|\ds running`)
		shows("/", `No compaction-worker has polled for 3\ds\. Nothing is compacted`, "Nothing needs")
		changeLeader(2)
		shows("/compaction", `has polled for 1m\d+s.* Jobs done None\. Failures`, `keeps up|\ds running`)
		shows("/", `Compaction is late: no compaction-worker has polled for 5m\d+s.* start the compaction-workers`, "too slow")

		s.processes.Go(func() { (&worker{simulation: s.simulation, jobs: map[string]*job{}}).run(s.life) })
		shows("/", "The cluster is healthy", "has polled")
	})
}
