// Package flamegraphs measures what merging gains, with a real Pyroscope and an S3 server. See ../../README.md.
package flamegraphs

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"regexp"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/pprof/profile"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/skerrydb/skerry/bench/local"
	"github.com/skerrydb/skerry/bench/usage"
	"github.com/skerrydb/skerry/internal/retry"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
	"github.com/skerrydb/skerry/storage/objects/objectstest"
)

var (
	skerry   = flag.String("skerry", "skerry", "path of Skerry's binary")
	binary   = flag.String("pyroscope", "", "absolute path of Pyroscope's binary")
	profiles = flag.String("profiles", "", "pattern of the CPU profiles whose stacks are sent")
	cache    = flag.String("cache", "", "existing folder that keeps the blocks for later runs with the same profiles")
	only     = flag.String("scenarios", "", "regular expression that selects scenarios")
	repeats  = flag.Int("repeats", 35, "repeats of each query of less than a day")
	factors  = flag.String("factors", "3,6,11,22", "blocks in each job of BenchmarkBounds")
)

// rig holds the processes of a benchmark.
type rig struct {
	b                      *testing.B
	samples                []*profile.Sample
	scenarios              []scenario
	cache                  string
	bucket                 objects.Bucket
	storage                []string
	front                  *front
	writer, reader, worker pyroscope
}

func newRig(b *testing.B) *rig {
	if *binary == "" {
		b.Skip("give -pyroscope and -profiles")
	}
	debug.SetGCPercent(400) // drawing profiles makes much garbage
	samples, err := loadSamples(*profiles)
	check(b, err)
	s3 := objectstest.StartS3(b).Bucket(b)
	bucket, err := objects.OpenS3(s3, prometheus.NewRegistry())
	check(b, err)
	r := &rig{b: b, samples: samples, bucket: bucket, cache: cmp.Or(*cache, b.TempDir()), storage: []string{
		"-storage.backend=s3", "-storage.s3.insecure", "-storage.s3.bucket-lookup-type=path-style",
		"-storage.s3.endpoint=" + s3.Endpoint, "-storage.s3.bucket-name=" + s3.Bucket, "-storage.s3.region=" + s3.Region,
		"-storage.s3.access-key-id=" + s3.AccessKeyID, "-storage.s3.secret-access-key=" + s3.SecretAccessKey,
	}}
	selected, err := regexp.Compile(*only)
	check(b, err)
	r.scenarios = slices.DeleteFunc(slices.Clone(scenarios), func(s scenario) bool { return !selected.MatchString(s.name) })
	args := append([]string{"-retention-period=0"}, r.storage...)
	cluster, err := local.New(local.Options{Executable: *skerry, Dir: b.TempDir(), Nodes: 1, Args: args})
	check(b, err)
	b.Cleanup(func() { _ = cluster.Close() })
	check(b, cluster.Start(b.Context()))
	conn, err := grpc.NewClient(cluster.Addresses()[0], grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(b, err)
	b.Cleanup(func() { _ = conn.Close() })
	r.front = startFront(b, conn)
	r.command("settings", "set", "merging=off")
	r.reader = r.startPyroscope("query-frontend,query-backend")
	r.writer = r.startPyroscope("distributor,segment-writer")
	r.worker = r.startPyroscope("compaction-worker", "-compaction-worker.job-poll-interval=30ms")
	await(b, "Pyroscope", func() bool { return r.push("first", []service{quiet}, end, time.Second) == nil })
	return r
}

func (r *rig) command(args ...string) string {
	output, err := exec.Command(*skerry, append(args, "-addr", r.front.skerry.Target())...).CombinedOutput()
	if err != nil {
		r.b.Fatalf("%v: %v: %s", args, err, output)
	}
	return string(output)
}

func (r *rig) add(blocks []*metastorev1.BlockMeta) {
	for _, block := range blocks {
		_, err := metastorev1.NewIndexServiceClient(r.front.skerry).AddBlock(r.b.Context(), &metastorev1.AddBlockRequest{Block: block})
		check(r.b, err)
	}
}

// report prints what the tenants store, and compares their queries.
func (r *rig) report(s scenario, tenants ...string) {
	for _, tenant := range tenants {
		query := &metastorev1.QueryMetadataRequest{TenantId: []string{tenant}, StartTime: 1, EndTime: end.UnixMilli(), Query: "{}"}
		response, err := r.front.QueryMetadata(r.b.Context(), query)
		check(r.b, err)
		var bytes, largest uint64
		for _, block := range response.Blocks {
			bytes += block.Size
			for _, dataset := range block.Datasets {
				largest = max(largest, dataset.Size)
			}
		}
		fmt.Printf("%s: %d blocks, %d KiB, largest dataset %d KiB\n", tenant, len(response.Blocks), bytes>>10, largest>>10)
	}
	r.compare(s, tenants)
}

func (r *rig) reportWorker(what string) {
	used, err := usage.Measure(r.worker.Process.Pid, r.worker.Dir)
	check(r.b, err)
	fmt.Printf("%s: the worker has used %.1f s of CPU, and at most %.0f MiB\n", what, used.CPU, used.Peak/(1<<20))
}

// BenchmarkBounds merges fixed numbers of blocks, whatever their size. It shows where the planner's bounds belong.
func BenchmarkBounds(b *testing.B) {
	r := newRig(b)
	for _, s := range r.scenarios {
		s.length = min(s.length, 6*time.Hour)
		files, tenants := r.history(s), []string{s.name}
		r.add(r.upload(s.name, files))
		for factor := range strings.SplitSeq(*factors, ",") {
			n, err := strconv.Atoi(factor)
			check(b, err)
			tenant := s.name + "-by-" + factor
			r.add(r.front.compact(b, slices.Collect(slices.Chunk(r.upload(tenant, files), n))...))
			tenants = append(tenants, tenant)
		}
		r.report(s, tenants...)
	}
}

// BenchmarkMerging has Skerry merge one copy of each history while segments arrive, and compares it with another copy.
func BenchmarkMerging(b *testing.B) {
	r := newRig(b)
	var unmerged []*metastorev1.BlockMeta
	for _, s := range r.scenarios {
		files := r.history(s)
		r.add(r.upload(s.name+"-merged", files))
		unmerged = append(unmerged, r.upload(s.name, files)...)
	}
	r.worker.stop()
	r.front.locked(func() { r.front.passes = true })
	// Segments and polls are both about five times as frequent as by default.
	r.worker = r.startPyroscope("compaction-worker", "-compaction-worker.job-poll-interval=1s", "-compaction-worker.job-concurrency=2")
	r.waitsUntil(func(jobs int) bool { return jobs >= 3 }) // the worker starts
	before := r.waitsUntil(func(jobs int) bool { return jobs >= 30 })
	r.reportWorker("merging off")
	r.command("settings", "set", "merging=on")
	during := r.waitsUntil(func(int) bool {
		status, err := adminv1.NewAdminServiceClient(r.front.skerry).CompactionStatus(b.Context(), &adminv1.CompactionStatusRequest{Limit: 1})
		check(b, err)
		return status.Merging.Counted && status.Merging.BlocksWaiting == 0
	})
	r.reportWorker("merging on")
	fmt.Printf("segments wait %.2f s with merging off (%d jobs), and %.2f s during the backlog (%d jobs)\n",
		median(before), len(before), median(during), len(during))
	fmt.Println(regexp.MustCompile(`merging .*`).FindString(r.command("compaction", "status")))
	r.command("settings", "set", "merging=off")
	r.worker.stop()
	r.add(unmerged)
	for _, s := range r.scenarios {
		r.report(s, s.name, s.name+"-merged")
	}
}

// waitsUntil sends profiles until done returns true, and returns how long the jobs of their segments have waited.
func (r *rig) waitsUntil(done func(jobs int) bool) (waits []float64) {
	r.front.locked(func() { r.front.waits = nil })
	var sender sync.WaitGroup
	defer sender.Wait()
	ctx, cancel := context.WithCancel(r.b.Context())
	defer cancel()
	sender.Go(func() {
		for retry.Pause(ctx, rand.N(70*time.Millisecond)) { // random, so that jobs fall due at any time between two polls
			if err := r.push("live", []service{quiet}, time.Now(), time.Second); err != nil {
				r.b.Error(err)
				return
			}
		}
	})
	await(r.b, "jobs", func() bool {
		r.front.locked(func() { waits = slices.Clone(r.front.waits) })
		return r.b.Failed() || done(len(waits))
	})
	return waits
}
