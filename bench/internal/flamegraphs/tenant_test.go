package flamegraphs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/pprof/profile"

	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/proto/blockobject"
	"github.com/skerrydb/skerry/storage/objects"
)

// BenchmarkLifeOfATenant follows a tenant from before its first profile until no object holds its data. It measures
// nothing but the time of the deletion, which is a little over the deletion delay.
func BenchmarkLifeOfATenant(b *testing.B) {
	const leaving, staying, busy, pushes = "leaving", "staying", "busy", 5
	r, overrides := newBucket(b), filepath.Join(b.TempDir(), "overrides.yaml")
	check(b, os.WriteFile(overrides, []byte("overrides: {leaving: {retention_period: 9d}}"), 0o600))
	storage := r.storage
	r.storage = append(slices.Clone(storage), "-tenants.allow-delete", "-runtime-config.file="+overrides)
	r.startSkerry(*skerry, 1)
	r.storage, r.start = storage, time.Now().Add(-time.Minute)
	r.reader, r.writer = r.startPyroscope("query-frontend,query-backend"), r.startPyroscope("distributor,segment-writer")
	r.worker = r.startPyroscope("compaction-worker")
	await(b, "Pyroscope", func() bool { return r.pushMarked(busy) == nil })
	// Another tenant keeps sending. The deleted tenant's group may get no job, and then hands out its tombstones last.
	var traffic sync.WaitGroup
	ctx, stop := context.WithCancel(b.Context())
	defer traffic.Wait()
	defer stop()
	traffic.Go(func() {
		for retry.Pause(ctx, 5*time.Second) {
			_ = r.pushMarked(busy) // Only the jobs matter.
		}
	})
	says := func(command string, texts ...string) {
		b.Helper()
		said := r.command(strings.Fields(command)...)
		fmt.Printf("$ skerry %s\n%s\n", command, said)
		if slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(said, text) }) {
			b.Fatalf("want %q", texts)
		}
	}
	awaitText := func(command, text string) {
		await(b, text, func() bool {
			retry.Pause(ctx, 2*time.Second)
			return strings.Contains(r.command(strings.Fields(command)...), text)
		})
	}
	pushBoth := func() {
		for range pushes {
			var both sync.WaitGroup // They share a segment if they get the same shard.
			var errs [2]error
			for i, tenant := range []string{leaving, staying} {
				both.Go(func() { errs[i] = r.pushMarked(tenant) })
			}
			both.Wait()
			check(b, errs[0])
			check(b, errs[1])
		}
	}
	wantTotal := func(tenant string, want int) {
		b.Helper()
		found, err := r.tryToAsk(tenant, wholeTenant(profileTypes[0]), r.start, time.Now().Add(time.Minute))
		check(b, err)
		if got := found.Flamegraph.Total; got != fmt.Sprint(want) && (want > 0 || got != "") {
			b.Fatalf("the total of %s is %q, want %d", tenant, got, want)
		}
	}

	says("tenants describe leaving", "no data", "9d")
	pushBoth()
	awaitText("usage -o json", `"tenant": "leaving"`)
	r.worker.stop()
	pushBoth()
	wantTotal(leaving, 2*pushes*markedValue)
	says("tenants describe leaving", "has data", "9d")
	if said, err := exec.Command(*skerry, "tenants", "delete", "laeving", "-confirm", "laeving", "-addr", r.conn.Target()).CombinedOutput(); err == nil {
		b.Fatalf("a mistyped name is accepted: %s", said)
	}
	says("tenants delete leaving -dry-run", "would delete leaving", "shared segment")
	says("tenants delete leaving -confirm leaving", "deleted leaving")
	began := time.Now()
	wantTotal(leaving, 0)
	awaitText("tenants deletions leaving", "waiting for workers")
	says("tenants deletions leaving")
	held := r.objectsWith(leaving)
	for _, prefix := range []string{blockobject.SegmentPrefix, blockobject.BlockPrefix} {
		if !slices.ContainsFunc(held, func(name string) bool { return strings.HasPrefix(name, prefix) }) {
			b.Fatalf("the search finds the tenant's data in nothing below %s: %q", prefix, held)
		}
	}

	check(b, r.worker.Start())
	says("tenants delete leaving -confirm leaving -wait", "leaving: done (bucket checked at ")
	if left := r.objectsWith(leaving); len(left) > 0 {
		b.Errorf("the receipt says done, but these objects hold the tenant's data: %q", left)
	}
	fmt.Printf("%d objects had the tenant's data, and all were gone after %s\n", len(held), time.Since(began).Round(time.Second))
	says("tenants deletions leaving", "done")
	says("tenants describe leaving", "was deleted")
	wantTotal(leaving, 0)
	wantTotal(staying, 2*pushes*markedValue)
}

// markedValue is the total of each profile of pushMarked.
const markedValue = 10_000_000

func markOf(tenant string) string { return "secretFunctionOf_" + tenant }

// pushMarked sends a CPU profile whose only function names the tenant.
func (r *rig) pushMarked(tenant string) error {
	cpu := func() *profile.ValueType { return &profile.ValueType{Type: "cpu", Unit: "nanoseconds"} }
	function, mapping := &profile.Function{ID: 1, Name: markOf(tenant)}, &profile.Mapping{ID: 1, HasFunctions: true}
	location := &profile.Location{ID: 1, Mapping: mapping, Line: []profile.Line{{Function: function}}}
	p := &profile.Profile{
		SampleType: []*profile.ValueType{cpu()}, PeriodType: cpu(), Period: markedValue, TimeNanos: time.Now().UnixNano(),
		Function: []*profile.Function{function}, Mapping: []*profile.Mapping{mapping}, Location: []*profile.Location{location},
		Sample: []*profile.Sample{{Value: []int64{markedValue}, Location: []*profile.Location{location}}},
	}
	var encoded bytes.Buffer
	_ = p.WriteUncompressed(&encoded) // A buffer takes every write.
	request := field(1, label("__name__", "process_cpu"), label("service_name", "shop"), field(2, field(1, encoded.Bytes())))
	_, err := r.writer.call(tenant, "push.v1.PusherService/Push", "proto", request)
	return err
}

// objectsWith reads the whole bucket. It returns the objects that have a tenant's function, and the blocks that have its name.
func (r *rig) objectsWith(tenant string) (names []string) {
	for entry, err := range r.bucket.List(r.b.Context(), objects.ListOptions{}) {
		check(r.b, err)
		content, err := r.bucket.Get(r.b.Context(), entry.Name, 1<<30)
		if errors.Is(err, objects.ErrNotFound) {
			continue
		}
		check(r.b, err)
		_, isBlock := blockobject.Parse(entry.Name)
		if bytes.Contains(content, []byte(markOf(tenant))) || isBlock && bytes.Contains(content, []byte(tenant)) {
			names = append(names, entry.Name)
		}
	}
	return names
}
