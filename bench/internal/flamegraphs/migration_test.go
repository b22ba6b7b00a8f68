package flamegraphs

import (
	"context"
	"fmt"
	"math/bits"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skerrydb/skerry/internal/harness/subprocess"
	"github.com/skerrydb/skerry/internal/retry"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// migration is an installation that follows docs/switching.md under load. Its field writer is a load balancer.
type migration struct {
	*installation
	// distributor is the process behind the load balancer.
	distributor atomic.Pointer[pyroscope]
}

// BenchmarkMigration moves a running Pyroscope from its own metastore to Skerry, and back. It fails if a push fails, if
// a total is wrong at any stage, or if the distributor does not follow Skerry's placement rules.
func BenchmarkMigration(b *testing.B) {
	d := deployment{tenants: 1, services: 8, shards: 16}
	m := &migration{installation: d.newInstallation(startSide(b, "pyroscope"))}
	balancer := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: m.distributor.Load().address})
	}})
	defer balancer.Close()
	m.writer = &pyroscope{address: balancer.Listener.Addr().String()}
	m.start = time.Now()
	m.moveClients()

	var senders sync.WaitGroup
	defer senders.Wait()
	ctx, stop := context.WithCancel(b.Context())
	defer stop()
	m.start = time.Now()
	m.send(ctx, &senders, 0)
	m.compact()
	spread := m.shardsWritten()

	old := m.conn.Target()
	m.startSkerry(*skerry, 1)
	finish := m.switchFrom(old, "from")
	finish.await("verified")
	m.voters[0].stop()
	finish.await("has all blocks")
	m.compact()

	m.command("settings", "set", "fewer-objects=on")
	var limit int
	await(b, "the distributor to keep to the tenant's limit of shards", func() bool {
		limit = int(m.rules()[tenantName(0)+"/"+serviceName(0)].GetTenantShardLimit())
		return m.shardsWritten() <= limit
	})
	m.progress("the tenant wrote to %d shards, and now keeps to Skerry's limit of %d", spread, limit)
	if limit == 0 || spread <= limit {
		b.Error("that does not show that the distributor follows Skerry's rules")
	}
	m.command("settings", "set", "fewer-objects=off")

	old = m.conn.Target()
	m.voters, m.conns = nil, nil
	m.flags = append(slices.Clone(m.flags), "-adaptive-placement.stats-confidence-period=24h")
	check(b, m.worker.Terminate(time.Minute))
	m.startMetastore(1)
	finish = m.switchFrom(old, "to")
	await(b, "the end of the way back", func() bool { return !finish.Running() })
	if err := finish.End(); err != nil {
		b.Fatalf("%v: %s", err, finish.output())
	}
	check(b, m.cluster.Close())
	m.compact()

	stop()
	senders.Wait()
	if failed := m.failedPushes.Load(); failed > 0 {
		b.Errorf("%d pushes failed", failed)
	}
	m.checkTotals("the index after the way back")
}

// switchFrom takes the steps from the start of the mirror to that of mirror finish. The target is m.conn, and plaintext
// says which of both is Pyroscope's metastore.
func (m *migration) switchFrom(source, plaintext string) (finish mirror) {
	flags := slices.Concat([]string{"-from", source, "-to", m.conn.Target(), "-plaintext", plaintext}, m.storage)
	copying := m.startMirror(slices.Concat([]string{"mirror"}, flags))
	copying.await("full pass")
	if m.worker.Running() {
		check(m.b, m.worker.Terminate(time.Minute))
	}
	copying.await("is in sync")
	m.moveClients()
	return m.startMirror(slices.Concat([]string{"mirror", "finish"}, flags))
}

// moveClients replaces the query-frontend, and then the segment-writer, by one that calls m.metastore.
func (m *migration) moveClients() {
	if m.reader != nil {
		m.reader.stop()
	}
	m.startReader(m.newReader())
	next := m.startPyroscope("distributor,segment-writer", fmt.Sprint("-segment-writer.num-tokens=", m.shards))
	check(m.b, next.AwaitReady(m.b.Context()))
	if previous := m.distributor.Swap(next); previous != nil {
		retry.Pause(m.b.Context(), pushInterval) // As in a rollout, the old process finishes its requests.
		check(m.b, previous.Terminate(time.Minute))
	}
	m.progress("the clients call %s", m.metastore)
}

// compact starts a worker, waits until it has compacted all segments so far, and checks the total under load.
func (m *migration) compact() {
	m.worker = m.startPyroscope("compaction-worker")
	retry.Pause(m.b.Context(), pushInterval) // Each service sends once more.
	request := &metastorev1.QueryMetadataRequest{TenantId: []string{tenantName(0)}, EndTime: time.Now().UnixMilli(), Query: "{}"}
	request.StartTime = m.start.Add(-time.Minute).UnixMilli()
	await(m.b, "compaction", func() bool {
		response, err := metastorev1.NewMetadataQueryServiceClient(m.conn).QueryMetadata(m.b.Context(), request)
		isSegment := func(block *metastorev1.BlockMeta) bool { return block.CompactionLevel == 0 }
		return err == nil && !slices.ContainsFunc(response.Blocks, isSegment)
	})
	// A total counts only if no push was under way during its query.
	a := m.accounts[0]
	await(m.b, "an exact total", func() bool {
		before := a.acknowledged.Load()
		total, err := m.total(a)
		check(m.b, err)
		return total == before && before == a.sent.Load()
	})
	m.progress("%d pushes are compacted, and their total is exact", m.pushes.Load())
}

// shardsWritten returns the number of shards that get segments while each service sends once.
func (m *migration) shardsWritten() int {
	m.writes.shards.Store(0)
	retry.Pause(m.b.Context(), pushInterval+time.Second)
	return bits.OnesCount64(m.writes.shards.Load())
}

// mirror is a running skerry mirror or skerry mirror finish.
type mirror struct {
	*subprocess.Process
	b *testing.B
}

func (m *migration) startMirror(args []string) mirror {
	log := filepath.Join(m.b.TempDir(), "log")
	started := mirror{&subprocess.Process{Name: "mirror", Path: *skerry, Args: args, LogPath: log}, m.b}
	check(m.b, started.Start())
	m.b.Cleanup(func() {
		_ = started.Kill() // It may have ended.
		if m.b.Failed() {
			fmt.Println(started.output())
		}
	})
	return started
}

func (m mirror) output() string {
	text, err := os.ReadFile(m.LogPath)
	check(m.b, err)
	return string(text)
}

// await waits until the command prints a text once more.
func (m mirror) await(text string) {
	before := strings.Count(m.output(), text)
	await(m.b, fmt.Sprintf("the mirror to print %q", text), func() bool { return strings.Count(m.output(), text) > before })
}
