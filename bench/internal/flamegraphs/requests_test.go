package flamegraphs

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/bits"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/skerrydb/skerry/bench/usage"
	"github.com/skerrydb/skerry/internal/retry"
)

var atOnce = flag.Int("at-once", 3, "sides that get their load at the same time")

// deployment has services that each push a CPU profile every 15 s.
type deployment struct {
	name                      string
	tenants, services, shards int
	// growth is the number of instances of each service after the warm-up. Until then it has one.
	growth int
}

// BenchmarkRequests counts the bucket requests of a whole Pyroscope with each metastore, and checks its totals.
func BenchmarkRequests(b *testing.B) {
	for _, d := range []deployment{
		{"tenants", 50, 10, 4, 1}, {"half", 25, 10, 2, 1}, {"services", 1, 100, 12, 1}, {"surge", 1, 6, 2, 100},
	} {
		b.Run(d.name, func(b *testing.B) {
			var figures table
			for names := range slices.Chunk(strings.Split(*sideNames, ","), *atOnce) {
				d.compare(b, names, &figures)
			}
			figures.print()
		})
	}
}

// installation is a whole Pyroscope.
type installation struct {
	*side
	deployment
	// pool has the profiles that are sent, and pushed counts the acknowledged ones of each tenant.
	pool   [][]byte
	pushed []atomic.Int64
	// counted is the end of the warm-up, which has the first placement and is not queried.
	counted time.Time
	// samples has the measurements of queries by their names.
	samples map[string][]float64
}

func (d deployment) install(b *testing.B, name string) *installation {
	in := &installation{side: startSide(b, name), deployment: d, samples: map[string][]float64{}}
	in.pushed = make([]atomic.Int64, d.tenants)
	in.loadRecordings(1)
	random := rand.New(rand.NewPCG(1, 1))
	for range 500 { // Drawing each profile anew would take much of a small machine.
		in.pool = append(in.pool, in.recordings[0].draw(random, time.Unix(0, 0)))
	}
	in.writer = in.startPyroscope("distributor,segment-writer",
		"-segment-writer.segment-duration=500ms", fmt.Sprint("-segment-writer.num-tokens=", d.shards))
	in.worker = in.startPyroscope("compaction-worker", "-compaction-worker.job-poll-interval=500ms", "-compaction-worker.job-concurrency=4")
	in.startReader()
	await(b, "Pyroscope", func() bool { return in.push(firstTenant, []service{tiny}, time.Now(), time.Second) == nil })
	return in
}

func (in *installation) startReader() {
	in.reader = in.startPyroscope("query-frontend,query-backend", "-storage.s3.endpoint="+proxy(in.b, in.s3, func(r *http.Request) {
		in.reads.count(r)
		time.Sleep(*latency)
	}))
	await(in.b, "the query-frontend", func() bool {
		request := fmt.Appendf(nil, `{"start":%d,"end":%d}`, time.Now().Add(-time.Hour).UnixMilli(), time.Now().UnixMilli())
		_, err := in.reader.call(firstTenant, "querier.v1.QuerierService/LabelNames", "json", request)
		return err == nil
	})
}

func tenantName(n int) string  { return fmt.Sprint("tenant-", n) }
func serviceName(n int) string { return fmt.Sprint("service-", n) }

// send starts one more instance of each service, each at its own phase.
func (in *installation) send(ctx context.Context, senders *sync.WaitGroup, instance int) {
	for n := range in.tenants * in.services {
		random, tenant := rand.New(rand.NewPCG(uint64(n), uint64(instance))), n/in.services
		labels := slices.Concat(label("__name__", profileTypes[0].name), label("service_name", serviceName(n%in.services)),
			label("pod", fmt.Sprint(instance)))
		first := time.Now().Add(time.Duration(random.Int64N(int64(pushInterval))))
		senders.Go(func() {
			for at := first; retry.Pause(ctx, time.Until(at)); at = at.Add(pushInterval) {
				const timeField = 9
				stamp := protowire.AppendVarint(protowire.AppendTag(nil, timeField, protowire.VarintType), uint64(at.UnixNano()))
				request := field(1, labels, field(2, field(1, in.pool[random.IntN(len(in.pool))], stamp)))
				if _, err := in.writer.call(tenantName(tenant), "push.v1.PusherService/Push", "proto", request); err != nil {
					in.b.Errorf("%s: %v", in.side.name, err)
					return
				}
				in.pushed[tenant].Add(1)
			}
		})
	}
}

// compare gives some sides their load at the same time.
func (d deployment) compare(b *testing.B, names []string, figures *table) {
	var all []*installation
	for _, name := range names {
		all = append(all, d.install(b, name))
	}
	var senders sync.WaitGroup
	defer senders.Wait()
	ctx, stop := context.WithCancel(b.Context())
	defer stop()
	for _, in := range all {
		in.start = time.Now()
		in.send(ctx, &senders, 0)
	}
	retry.Pause(ctx, *warmUp)
	var meters []func(*table)
	for _, in := range all {
		meters = append(meters, in.startMeter())
		for instance := range d.growth - 1 {
			in.send(ctx, &senders, 1+instance)
		}
		if d.growth > 1 {
			senders.Go(func() { in.watchSpreading(ctx) })
		}
	}
	counted, cancel := context.WithTimeout(ctx, *duration)
	defer cancel()
	// The pause shares no factor with the cycles of compaction.
	for round := 0; retry.Pause(counted, 13*time.Second); round++ {
		if time.Since(all[0].counted) < 5*time.Minute {
			continue
		}
		for _, i := range rand.Perm(len(all)) {
			all[i].query(round)
		}
	}
	for _, read := range meters {
		read(figures)
	}
	for _, in := range all {
		in.printPrediction()
	}
	stop()
	senders.Wait()
	for _, in := range all {
		in.finish()
	}
}

// startMeter returns a function that adds what has been used since to a table.
func (in *installation) startMeter() func(*table) {
	in.counted = time.Now()
	puts, gets := in.writes.puts.Load(), in.writes.gets.Load()
	writer, worker := usage.CPUSeconds(in.writer.Process.Pid), usage.CPUSeconds(in.worker.Process.Pid)
	segmentBytes := in.writes.segmentBytes.Load()
	return func(t *table) {
		seconds := time.Since(in.counted).Seconds()
		used, err := usage.Measure(in.worker.Process.Pid, in.b.TempDir())
		check(in.b, err)
		t.add("PUTs per second", float64(in.writes.puts.Load()-puts)/seconds)
		t.add("GETs per second, without queries", float64(in.writes.gets.Load()-gets)/seconds)
		t.add("KiB of segments per second", float64(in.writes.segmentBytes.Load()-segmentBytes)/1024/seconds)
		t.add("distributor and segment-writer: % of a CPU", 100*(usage.CPUSeconds(in.writer.Process.Pid)-writer)/seconds)
		t.add("worker: % of a CPU", 100*(used.CPU-worker)/seconds)
		t.add("worker: peak MiB", used.Peak/(1<<20))
		t.add("rounds of queries", float64(len(in.samples["flame graph of a tenant, whole history: ms"])))
		for _, name := range slices.Sorted(maps.Keys(in.samples)) {
			// The cost rises and falls with each cycle of compaction, so this is the mean.
			sum, n := 0.0, len(in.samples[name])
			for _, sample := range in.samples[name] {
				sum += sample
			}
			t.add(name, sum/float64(n))
		}
	}
}

// watchSpreading prints how long it takes until all shards get segments.
func (in *installation) watchSpreading(ctx context.Context) {
	in.writes.shards.Store(0)
	for began := time.Now(); retry.Pause(ctx, time.Second); {
		if bits.OnesCount64(in.writes.shards.Load()) == in.shards {
			fmt.Printf("%s: all shards get segments %.0f s after the growth\n", in.side.name, time.Since(began).Seconds())
			return
		}
	}
	fmt.Printf("%s: the tenant was not spread\n", in.side.name)
}

func wholeTenant() query {
	return query{"tenant", "SelectMergeStacktraces", fmt.Sprintf(`"profileTypeID":%q,"labelSelector":"{}"`, profileTypes[0].id)}
}

// query measures the flame graphs of a tenant, and of three of its services.
func (in *installation) query(round int) {
	now := time.Now()
	for i := range 4 {
		whose, q := "service", service{name: serviceName((3*round + i) % in.services)}.flameGraph(profileTypes[0])
		if i == 0 {
			whose, q = "tenant", wholeTenant()
		}
		for when, from := range map[string]time.Time{"last five minutes": now.Add(-5 * time.Minute), "whole history": in.counted} {
			gets := in.reads.gets.Load()
			_, c := in.ask(tenantName(round%in.tenants), q, from, now)
			name := "flame graph of a " + whose + ", " + when
			in.samples[name+": ms"] = append(in.samples[name+": ms"], c.wait)
			in.samples[name+": GETs"] = append(in.samples[name+": GETs"], float64(in.reads.gets.Load()-gets))
		}
	}
}

// finish checks the totals. With Skerry, it checks them again with an index that is rebuilt from the bucket.
func (in *installation) finish() {
	in.writer.stop()
	in.worker.stop()
	in.checkTotals("its index")
	if in.cluster != nil {
		check(in.b, in.cluster.Close())
		in.startSkerry()
		in.command(append([]string{"rebuild", "-min-age=0s"}, in.storage...)...)
		in.startReader()
		in.checkTotals("a rebuilt index")
	}
}

func (in *installation) checkTotals(index string) {
	defer in.reader.stop()
	perProfile, all := int64(profileTypes[0].samples)*in.recordings[0].first.Period, int64(0)
	for tenant := range in.pushed {
		pushed := in.pushed[tenant].Load()
		found, _ := in.ask(tenantName(tenant), wholeTenant(), in.start.Add(-time.Minute), time.Now())
		if want := fmt.Sprint(pushed * perProfile); found.Flamegraph.Total != want {
			in.b.Errorf("%s with %s: tenant %d has the total %s, want %s", in.side.name, index, tenant, found.Flamegraph.Total, want)
		}
		all += pushed
	}
	fmt.Printf("%s: checked the totals of %d profiles with %s\n", in.side.name, all, index)
}
