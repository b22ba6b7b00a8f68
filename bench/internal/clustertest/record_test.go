package clustertest

import (
	"context"
	"flag"
	"fmt"
	"math"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/bench/internal/clustertest/workload"
	"github.com/skerrydb/skerry/internal/harness/testworker"
	workerrelease "github.com/skerrydb/skerry/internal/harness/testworker/release"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

var record = flag.Bool("record", false, "let TestRecordReleases write the files that are missing in testdata")

// How many blocks of a realistic shape a recording has, and how many segments are added before and after its deletions.
const (
	oldBlocks   = 6
	oldSegments = 100
)

func TestRecordReleases(t *testing.T) {
	if !*record {
		t.Skip("makes files, with -record")
	}
	for _, r := range releases {
		t.Run(r.commit[:7], recordingOf(r).record)
	}
}

// record runs the release to write the files that the recording lacks. The current build takes no part.
func (r recording) record(t *testing.T) {
	must(t, os.MkdirAll(r.dir, 0o755))
	for name := range sites {
		if !exists(r.archive(name)) {
			t.Run(name+"/data", func(t *testing.T) { r.recordData(t, name) })
		}
		if !exists(r.answers(name)) {
			t.Run(name+"/answers", func(t *testing.T) { r.recordAnswers(t, name) })
		}
	}
}

// recordData fills a site, kills it, and packs its data directories.
func (r recording) recordData(t *testing.T, name string) {
	s := sites[name](t, released(t, r.commit), t.TempDir())
	conn := s.start(t)
	s.run(t, "settings", "set", "repair-after=7h")
	if clusterv1.FeatureBackups.In(r.format) {
		s.run(t, "settings", "set", "backup-keep=7")
	}
	if clusterv1.FeatureJobSize.In(r.format) {
		s.run(t, "settings", "set", "job-segments=21")
	}
	if clusterv1.FeaturePartialQueries.In(r.format) {
		s.run(t, "settings", "set", "partial-queries=on")
	}
	s.run(t, "bench", "load", "-shape", "real", "-blocks", fmt.Sprint(oldBlocks), "-tenants", "2", "-shards", "2", "-days", "2", "-callers", "1")
	s.add(t, oldSegments, 1)
	s.run(t, "tenants", "delete", "tenant-1", "-confirm", "tenant-1")
	s.run(t, "tenants", "delete", "tenant-4", "-confirm", "tenant-4")
	if clusterv1.FeatureServiceDeletion.In(r.format) {
		tenant, service := someService(t, conn)
		s.run(t, "tenants", "delete", tenant, "-service", service, "-confirm", tenant+"/"+service)
	}
	for _, line := range rangesOf(t.Context(), t, conn)[:2] {
		id, _, _ := strings.Cut(strings.TrimPrefix(line, "range "), ":")
		s.run(t, "ranges", "split", id, "-wait")
	}
	soon(t, "transfers to be on their way", func() bool {
		// Run no compaction workers while these segments are added, so that the segments are left for leaveJobs to compact.
		s.add(t, oldSegments, -1)
		leaveJobs(t, conn)
		return outboxes(t, conn) > 0
	})
	s.end(t)
	pack(t, r.archive(name), s.folders)
}

// recordAnswers opens a copy of the recorded data with the release, and writes down its responses. A single server also makes the
// backup, which thus holds what the responses describe.
func (r recording) recordAnswers(t *testing.T, name string) {
	s := sites[name](t, released(t, r.commit), t.TempDir())
	unpackSite(t, s, r.archive(name))
	lines := append([]string{fmt.Sprintf("until %d", time.Now().UnixMilli())}, allAnswers(t, s.start(t))...)
	if s.cluster == nil && clusterv1.FeatureBackups.In(r.format) {
		place := t.TempDir()
		s.run(t, "backup", "-to", place)
		pack(t, r.archive("backup"), map[string]string{"backup": place})
	}
	must(t, os.WriteFile(r.answers(name), []byte(strings.Join(lines, "\n")+"\n"), 0o644))
}

// someService returns a service that has data, and its tenant.
func someService(t *testing.T, conn *grpc.ClientConn) (tenant, service string) {
	t.Helper()
	for _, tenant := range tenantsOf(t.Context(), t, conn) {
		answer, err := metastorev1.NewMetadataQueryServiceClient(conn).QueryMetadataLabels(t.Context(), &metastorev1.QueryMetadataLabelsRequest{
			TenantId: []string{tenant}, EndTime: math.MaxInt64, Query: `{service_name=~".+"}`, Labels: []string{"service_name"},
		})
		must(t, err)
		if sets := answer.GetLabels(); len(sets) > 0 {
			return tenant, sets[0].GetLabels()[0].GetValue()
		}
	}
	t.Fatal("no tenant has a service")
	return "", ""
}

// add runs writers until count segments and blocks have been added.
func (s *site) add(t *testing.T, count, workers int) {
	t.Helper()
	w, err := workload.New(workload.Options{
		Routers: []string{s.address}, Shards: 2, Workers: workers, Readers: -1, Pace: 5 * time.Millisecond,
	})
	must(t, err)
	defer w.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan struct{})
	go func() { w.Run(ctx); close(ended) }()
	soon(t, "the blocks to be there", func() bool { return w.Outcomes()["add OK"] >= count })
	cancel()
	<-ended
}

// leaveJobs takes compaction jobs, completes half of them, and leaves the others in progress.
func leaveJobs(t *testing.T, conn *grpc.ClientConn) {
	t.Helper()
	compactor := metastorev1.NewCompactionServiceClient(conn)
	given, err := compactor.PollCompactionJobs(t.Context(), &metastorev1.PollCompactionJobsRequest{JobCapacity: 16})
	must(t, err)
	jobs := testworker.Jobs[struct{}]{}
	granted, _ := jobs.Follow(given)
	if len(granted) < 2 {
		t.Fatalf("%d jobs, want more", len(granted))
	}
	for _, job := range granted[len(granted)/2:] {
		delete(jobs, job.Name)
	}
	// The recordings have no bucket, and most are older than Pyroscope 2.5.
	index := metastorev1.NewIndexServiceClient(conn)
	worker := workerrelease.Worker{Version: workerrelease.V22, Metastore: workerrelease.Ask(index)}
	for _, job := range jobs {
		job.Result, err = worker.Run(t.Context(), job.CompactionJob,
			func(task workerrelease.Task) ([]*metastorev1.BlockMeta, error) {
				return task.Merge(job.Token, false), nil
			})
		must(t, err)
	}
	_, err = compactor.PollCompactionJobs(t.Context(), jobs.Poll(0))
	must(t, err)
}
