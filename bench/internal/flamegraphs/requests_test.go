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
	"testing"
	"time"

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
	// heavyTenant also has the heavy service, unless it is empty.
	heavyTenant string
	// heapStacks, if not 0, is the number of stacks in one of its heap profiles.
	heapStacks int
}

// BenchmarkRequests counts the bucket requests of a whole Pyroscope with each metastore, and checks its totals.
func BenchmarkRequests(b *testing.B) {
	for _, d := range []deployment{
		{name: "tenants", tenants: 50, services: 10, shards: 4, growth: 1},
		{name: "half", tenants: 25, services: 10, shards: 2, growth: 1},
		{name: "services", tenants: 1, services: 100, shards: 12, growth: 1},
		{name: "surge", tenants: 1, services: 6, shards: 2, growth: 100},
	} {
		b.Run(d.name, func(b *testing.B) {
			var figures table
			for names := range slices.Chunk(strings.Split(*sideNames, ","), *atOnce) {
				d.compare(b, names, &figures)
			}
			figures.print(*sideNames)
		})
	}
}

// installation is a whole Pyroscope.
type installation struct {
	*side
	deployment
	load
	// counted is the end of the warm-up, which has the first placement and is not queried.
	counted time.Time
	// samples has the measurements of queries by their names.
	samples map[string][]float64
}

func (d deployment) newInstallation(s *side) *installation {
	in := &installation{side: s, deployment: d, samples: map[string][]float64{}}
	in.prepareLoad()
	return in
}

func (d deployment) install(b *testing.B, name string) *installation {
	in := d.newInstallation(startSide(b, name))
	in.writer = in.startPyroscope("distributor,segment-writer", fmt.Sprint("-segment-writer.num-tokens=", d.shards))
	in.worker = in.startPyroscope("compaction-worker", "-compaction-worker.job-poll-interval=500ms", "-compaction-worker.job-concurrency=4")
	in.startReader(in.newReader())
	await(b, "Pyroscope", func() bool { return in.push(firstTenant, []service{tiny}, time.Now(), time.Second) == nil })
	return in
}

func (in *installation) newReader() *pyroscope {
	return in.newPyroscope("query-frontend,query-backend", "-storage.s3.endpoint="+proxy(in.b, in.s3, func(r *http.Request) {
		in.reads.count(r)
		time.Sleep(*latency)
	}))
}

func (in *installation) startReader(reader *pyroscope) {
	in.reader = reader
	check(in.b, reader.Start())
	await(in.b, "the query-frontend", func() bool {
		request := fmt.Appendf(nil, `{"start":%d,"end":%d}`, time.Now().Add(-time.Hour).UnixMilli(), time.Now().UnixMilli())
		_, err := in.reader.call(firstTenant, "querier.v1.QuerierService/LabelNames", "json", request)
		return err == nil
	})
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
	writer, worker := usage.CPUSeconds(in.writer.PID()), usage.CPUSeconds(in.worker.PID())
	segmentBytes := in.writes.segmentBytes.Load()
	return func(t *table) {
		seconds := time.Since(in.counted).Seconds()
		used, err := usage.Measure(in.worker.PID(), in.b.TempDir())
		check(in.b, err)
		t.add("PUTs per second", float64(in.writes.puts.Load()-puts)/seconds)
		t.add("GETs per second, without queries", float64(in.writes.gets.Load()-gets)/seconds)
		t.add("KiB of segments per second", float64(in.writes.segmentBytes.Load()-segmentBytes)/1024/seconds)
		t.add("distributor and segment-writer: % of a CPU", 100*(usage.CPUSeconds(in.writer.PID())-writer)/seconds)
		t.add("worker: % of a CPU", 100*(used.CPU-worker)/seconds)
		t.add("worker: peak MiB", used.Peak/(1<<20))
		t.add("rounds of queries", float64(len(in.samples["flame graph of a tenant, whole history: ms"])))
		for _, name := range slices.Sorted(maps.Keys(in.samples)) {
			// The cost rises and falls with each cycle of compaction, so this is the mean.
			t.add(name, mean(in.samples[name]))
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

func wholeTenant(t profileType) query {
	return query{"tenant", "SelectMergeStacktraces", fmt.Sprintf(`"profileTypeID":%q,"labelSelector":"{}"`, t.id)}
}

// query measures the flame graphs of a tenant, and of three of its services.
func (in *installation) query(round int) {
	now := time.Now()
	for i := range 4 {
		whose, q := "service", service{name: serviceName((3*round + i) % in.services)}.flameGraph(profileTypes[0])
		if i == 0 {
			whose, q = "tenant", wholeTenant(profileTypes[0])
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
	if failed := in.failedPushes.Load(); failed > 0 {
		in.b.Errorf("%s: %d pushes failed", in.side.name, failed)
	}
	in.checkTotals("its index")
	if in.cluster != nil {
		check(in.b, in.cluster.Close())
		in.startSkerry(*skerry, 1)
		in.command(append([]string{"rebuild", "-min-age=0s"}, in.storage...)...)
		in.startReader(in.newReader())
		in.checkTotals("a rebuilt index")
	}
}

func (in *installation) checkTotals(index string) {
	defer in.reader.stop()
	for _, a := range in.accounts {
		total, err := in.total(a)
		check(in.b, err)
		if err := a.verify(total); err != nil {
			in.b.Errorf("%s with %s: %v", in.side.name, index, err)
		}
	}
	fmt.Printf("%s: checked the totals of %d profiles with %s\n", in.side.name, in.pushes.Load(), index)
}
