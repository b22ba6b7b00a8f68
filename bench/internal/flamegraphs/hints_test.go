package flamegraphs

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/proto/selector"
)

// This file counts what a query of one service reads from the bucket, when each metastore has the same blocks.

const (
	hintShards, servicesPerShard = 16, 8
	// The history has this many blocks of level 3 for each tenant and shard. Blocks of level 1 follow, each of which
	// covers youngSpan, and then the segments of one more youngSpan.
	oldBlocks, youngBlocks = 6, 9
	youngSpan              = 2 * pushInterval
	segmentSpan            = 500 * time.Millisecond

	// A steady service sends a profile in each pushInterval. The rare one sends one profile in each kind of block.
	steadyService, rareService = "service-0", "rare"
	// deletedService shares the blocks of steadyService in the tenant with one shard.
	deletedService = "service-1"
)

var hintTenants = []int{1, 4, 16}

func tenantWith(shards int) string { return fmt.Sprint("shards-", shards) }

// hintSide is a metastore with a query-frontend and a query-backend.
type hintSide struct {
	*side
	mu sync.Mutex
	// objects counts the GETs of each object since the last query began.
	objects map[string]int
}

// BenchmarkHints fails if Skerry gives another answer than Pyroscope's metastore, or returns more blocks. It also
// fails if Skerry needs more than half of the GETs for segments, or for a rare service.
func BenchmarkHints(b *testing.B) {
	data := newBucket(b)
	blocks := data.makeHintBlocks()
	names := []string{"pyroscope", "skerry"}
	if *earlierSkerry != "" {
		names = append(names, "earlier", "mixed")
	}
	var sides []*hintSide
	for _, name := range names {
		sides = append(sides, data.startHintSide(name, blocks))
	}

	var figures table
	windows := []window{
		{name: "segments", from: data.end.Add(-youngSpan), to: data.end},
		{name: "5 minutes", from: data.old, to: data.end},
		{name: "compacted", from: data.start, to: data.old.Add(-time.Millisecond)},
	}
	for _, shards := range hintTenants {
		for _, name := range []string{steadyService, rareService} {
			for _, w := range windows {
				compareCosts(b, sides, &figures, tenantWith(shards), name, w)
			}
		}
	}
	figures.print(strings.Join(names, ", "))

	sides = slices.DeleteFunc(sides, func(s *hintSide) bool { return s.name == "earlier" }) // It would take most of the time.
	equal := compareAllAnswers(b, sides, windows)
	for _, s := range sides[1:] {
		s.command("tenants", "delete", tenantWith(1), "-service", deletedService, "-confirm", tenantWith(1)+"/"+deletedService)
	}
	equal += compareAllAnswers(b, sides, windows)
	fmt.Printf("%d answers are equal on all sides, half of them after Skerry has deleted another service\n", equal)
}

// makeHintBlocks has Pyroscope write and compact the profiles of all tenants, faster than in real time.
func (r *rig) makeHintBlocks() (blocks []*metastorev1.BlockMeta) {
	r.loadRecordings(1)
	r.end = time.Now().Truncate(time.Second)
	r.old = r.end.Add(-(youngBlocks + 1) * youngSpan)
	r.start = r.old.Add(-oldBlocks * blockSpan)
	overrides := "overrides:\n"
	for _, shards := range hintTenants {
		overrides += fmt.Sprintf("  %s:\n    adaptive_placement_tenant_shards: %d\n", tenantWith(shards), shards)
	}
	file := filepath.Join(r.b.TempDir(), "overrides.yaml")
	check(r.b, os.WriteFile(file, []byte(overrides), 0o644))
	r.front = startFront(r.b, nil)
	r.metastore = r.front.address
	r.writer = r.startPyroscope("distributor,segment-writer", "-segment-writer.segment-duration=50ms",
		fmt.Sprint("-segment-writer.num-tokens=", hintShards), "-runtime-config.file="+file)
	r.worker = r.startPyroscope("compaction-worker", "-compaction-worker.job-poll-interval=30ms")
	defer r.writer.stop()
	defer r.worker.stop()
	await(r.b, "Pyroscope", func() bool { return r.push(firstTenant, []service{tiny}, r.end, time.Second) == nil })
	r.front.locked(func() { r.front.segments = nil })

	// To save time, a compacted block has only one profile of each service. That changes no count of requests.
	everyService := func(int) bool { return true }
	compacted := func(at time.Time, withRare bool, levels int) []*metastorev1.BlockMeta {
		made := r.pushOnce(at, everyService, withRare)
		for range levels {
			made = r.front.compact(r.b, byQueue(made)...)
		}
		return made
	}
	for n := range time.Duration(oldBlocks) {
		blocks = append(blocks, compacted(r.start.Add(n*blockSpan), n == oldBlocks/2, 3)...)
	}
	for n := range time.Duration(youngBlocks) {
		blocks = append(blocks, compacted(r.old.Add(n*youngSpan), n == youngBlocks/2, 1)...)
	}
	const phases = int(pushInterval / segmentSpan)
	for n := range int(youngSpan / segmentSpan) {
		// Each service keeps a random phase, as agents that have started at different times do.
		due := func(service int) bool { return rand.New(rand.NewPCG(uint64(service), 1)).IntN(phases) == n%phases }
		blocks = append(blocks, r.pushOnce(r.end.Add(time.Duration(n)*segmentSpan-youngSpan), due, n == phases)...)
	}
	return blocks
}

// pushOnce sends a profile of the services with the given numbers, in each tenant, and returns the new segments.
func (r *rig) pushOnce(at time.Time, due func(service int) bool, withRare bool) (segments []*metastorev1.BlockMeta) {
	var pushes sync.WaitGroup
	var mu sync.Mutex
	var failed error
	for _, shards := range hintTenants {
		var names []string
		for n := range shards * servicesPerShard {
			if due(n) {
				names = append(names, serviceName(n))
			}
		}
		if withRare {
			names = append(names, rareService)
		}
		for _, name := range names {
			pushes.Go(func() {
				err := r.push(tenantWith(shards), []service{{name, 1, 1}}, at, time.Second)
				mu.Lock()
				defer mu.Unlock()
				failed = errors.Join(failed, err)
			})
		}
	}
	pushes.Wait()
	check(r.b, failed)
	r.front.locked(func() { segments, r.front.segments = r.front.segments, nil })
	return segments
}

// byQueue groups blocks by their tenant and shard.
func byQueue(blocks []*metastorev1.BlockMeta) [][]*metastorev1.BlockMeta {
	queues := map[string][]*metastorev1.BlockMeta{}
	for _, block := range blocks {
		key := fmt.Sprint(block.TenantName(), "/", block.Shard)
		queues[key] = append(queues[key], block)
	}
	return slices.Collect(maps.Values(queues))
}

// startHintSide starts a metastore with a bucket of its own, and a reader of the rig's bucket.
func (r *rig) startHintSide(name string, blocks []*metastorev1.BlockMeta) *hintSide {
	s := &hintSide{side: newSide(r.b, name, 0), objects: map[string]int{}}
	if name != "pyroscope" {
		s.storage = append(s.storage, "-tenants.allow-delete")
	}
	switch name {
	case "pyroscope":
		s.startMetastore(1)
	case "skerry":
		s.startSkerry(*skerry, 1)
	case "earlier":
		s.startSkerry(*earlierSkerry, 1)
	case "mixed":
		s.startMixedCluster()
	}
	for _, block := range blocks {
		_, err := metastorev1.NewIndexServiceClient(s.conn).AddBlock(r.b.Context(), &metastorev1.AddBlockRequest{Block: block})
		check(r.b, err)
	}
	counting := proxy(r.b, r.s3, func(request *http.Request) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.objects[request.URL.Path]++
	})
	s.storage = append(slices.Clone(r.storage), "-storage.s3.endpoint="+counting)
	s.reader = s.startPyroscope("query-frontend,query-backend")
	await(r.b, "the query-frontend", func() bool {
		_, err := s.respond(tenantWith(1), wholeTenant(profileTypes[0]), r.start, r.old)
		return err == nil
	})
	return s
}

// startMixedCluster starts five nodes of the earlier release, and upgrades the one that clients call. That node has
// replicas of only some groups, so it reads the others from old nodes.
func (s *side) startMixedCluster() {
	link := filepath.Join(s.b.TempDir(), "skerry")
	check(s.b, os.Symlink(*earlierSkerry, link))
	s.startSkerry(link, 5)
	check(s.b, errors.Join(s.cluster.KillNode(0), os.Remove(link), os.Symlink(*skerry, link)))
	check(s.b, s.cluster.Start(s.b.Context()))
	s.metastore = s.cluster.Addresses()[0]
	s.conn = s.connect(s.metastore)
}

// flameGraphCost is what one flame graph needs.
type flameGraphCost struct{ blocks, objects, gets int }

func (s *hintSide) cost(tenant, name string, w window) (c flameGraphCost) {
	request := selector.FrontendRequest([]string{tenant}, w.from.UnixMilli(), w.to.UnixMilli(), name)
	response, err := metastorev1.NewMetadataQueryServiceClient(s.conn).QueryMetadata(s.b.Context(), request)
	check(s.b, err)
	s.mu.Lock()
	clear(s.objects)
	s.mu.Unlock()
	s.ask(tenant, service{name: name}.flameGraph(profileTypes[0]), w.from, w.to)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, gets := range s.objects {
		c.gets += gets
	}
	c.blocks, c.objects = len(response.Blocks), len(s.objects)
	return c
}

func compareCosts(b *testing.B, sides []*hintSide, figures *table, tenant, name string, w window) {
	row := fmt.Sprintf("%s, %s, %s", tenant, name, w.name)
	var costs []flameGraphCost
	for _, s := range sides {
		c := s.cost(tenant, name, w)
		figures.add(row+": objects", float64(c.objects))
		figures.add(row+": GETs", float64(c.gets))
		costs = append(costs, c)
	}
	original, current := costs[0], costs[1]
	mustHalve := w.name == "segments" || name == rareService
	if current.blocks > original.blocks || current.gets > original.gets || mustHalve && 2*current.gets > original.gets {
		b.Errorf("%s: Skerry needs %+v, and Pyroscope's metastore %+v", row, current, original)
	}
}

// answersOf returns a request for each method of Pyroscope's QuerierService that takes a selector and a time range.
func answersOf(s service) []query {
	cpu := s.flameGraph(profileTypes[0]).fields
	matchers := fmt.Sprintf(`"matchers":[%q]`, s.selector())
	return []query{
		{"flame graph", "SelectMergeStacktraces", cpu},
		{"profile", "SelectMergeProfile", cpu},
		{"time series", "SelectSeries", cpu + `,"step":15,"groupBy":["pod"]`},
		{"heatmap", "SelectHeatmap", cpu + `,"step":15,"queryType":"HEATMAP_QUERY_TYPE_INDIVIDUAL"`},
		{"label names", "LabelNames", matchers},
		{"label values", "LabelValues", matchers + `,"name":"pod"`},
		{"series", "Series", matchers},
		{"profile types", "Series", matchers + `,"labelNames":["__profile_type__","service_name"]`},
	}
}

// compareAllAnswers returns the number of queries that got the same response on all sides. One of them asks for all
// tenants together.
func compareAllAnswers(b *testing.B, sides []*hintSide, windows []window) (equal int) {
	var tenants []string
	for _, shards := range hintTenants {
		tenants = append(tenants, tenantWith(shards))
	}
	for _, tenant := range append(tenants, strings.Join(tenants, "|")) {
		for _, name := range []string{steadyService, rareService, serviceName(2 * servicesPerShard)} {
			for _, w := range windows {
				for _, q := range answersOf(service{name: name}) {
					want := sides[0].answer(tenant, q, w)
					differs := func(s *hintSide) bool { return !reflect.DeepEqual(s.answer(tenant, q, w), want) }
					if i := slices.IndexFunc(sides[1:], differs); i >= 0 {
						b.Errorf("%s, %s, %s, %s: %s has\n%.600v\nwant\n%.600v",
							tenant, name, w.name, q.name, sides[1+i].name, sides[1+i].answer(tenant, q, w), want)
						continue
					}
					equal++
				}
			}
		}
	}
	return equal
}

// answer returns a response in a form that does not depend on the order in which blocks were read.
func (s *hintSide) answer(tenant string, q query, w window) []string {
	response, err := s.respond(tenant, q, w.from, w.to)
	check(s.b, err)
	items, err := itemsOf(response)
	if !errors.Is(err, errEmpty) {
		check(s.b, err)
	}
	return items
}
