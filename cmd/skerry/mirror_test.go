package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/oklog/ulid/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/internal/profileids"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// switchover is a stock metastore and a Skerry server with one bucket.
type switchover struct {
	t      *testing.T
	folder string
	bucket objects.Bucket
	stock  *stockMetastore
	skerry *serverProcess
	// back is set if Skerry is the source.
	back bool
	// profiles counts what was written for each tenant.
	profiles map[string]int
	// env is the environment of the commands.
	env map[string]string
}

func newSwitchover(t *testing.T, back bool) *switchover {
	t.Helper()
	t.Parallel()
	s := &switchover{t: t, folder: t.TempDir(), stock: startStock(t), back: back, profiles: map[string]int{}}
	s.skerry = startServe(t, t.TempDir(), "-storage.filesystem.dir", s.folder,
		"-metastore.index.dlq-recovery-check-interval", "1s", "-metastore.index.cleanup-interval", "1s")
	s.bucket = must(objects.OpenFolder(s.folder))
	return s
}

func (s *switchover) worker(of *serverProcess) *objectWorker {
	return &objectWorker{t: s.t, s: of, bucket: s.bucket}
}

// segment writes an object with one profile of the given age for each tenant.
func (s *switchover) segment(age time.Duration, tenants ...string) *metastorev1.BlockMeta {
	at, data := time.Now().Add(-age).UnixMilli(), map[string]*pushed{}
	for _, tenant := range tenants {
		data[tenant+"/cart"] = &pushed{from: at, to: at, ids: []profileids.ID{profileids.ID(uuid.New())}}
		s.profiles[tenant]++
	}
	return s.worker(nil).write("", 0, ulid.Make().String(), data)
}

func (s *switchover) add(to *serverProcess, block *metastorev1.BlockMeta) {
	s.t.Helper()
	if err := to.add(block); err != nil {
		s.t.Fatal(err)
	}
}

// fillJob adds as many segments as one compaction job takes. Their profiles are a second apart, so that a query for them can be split
// into shorter time ranges.
func (s *switchover) fillJob(to *serverProcess) (segments []*metastorev1.BlockMeta) {
	s.t.Helper()
	for i := range 20 {
		segments = append(segments, s.segment(time.Duration(i)*time.Second, "a", "b"))
		s.add(to, segments[i])
	}
	return segments
}

// deadLetter stores a segment's metadata as a segment-writer does after a failed add, and returns the dead letter's name.
func (s *switchover) deadLetter(segment *metastorev1.BlockMeta) string {
	s.t.Helper()
	name := blockobject.DeadLetterOf("", segment.GetShard(), 0, parseID(s.t, segment)).Name()
	content, err := segment.MarshalVT()
	if err := errors.Join(err, s.bucket.Put(s.t.Context(), name, content)); err != nil {
		s.t.Fatal(err)
	}
	return name
}

// args returns a command line with short intervals. Flags in more override the defaults.
func (s *switchover) args(command string, more ...string) []string {
	from, to := s.stock.addresses, s.skerry.conn.Target()
	if s.back {
		from, to = to, from
	}
	return slices.Concat(strings.Fields(command), []string{
		"-from", from, "-to", to, "-storage.filesystem.dir", s.folder, "-interval", "100ms", "-full-interval", "200ms", "-quiet-for", "2s", "-timeout", "30s",
	}, more)
}

// runningCommand is a command that runs beside the test.
type runningCommand struct {
	t         *testing.T
	output    lockedBuffer
	interrupt context.CancelFunc
	ended     chan struct{}
	code      int
}

func (s *switchover) start(command string, more ...string) *runningCommand {
	return s.run(s.args(command, more...))
}

func (s *switchover) run(args []string) *runningCommand {
	ctx, cancel := context.WithCancel(s.t.Context())
	c := &runningCommand{t: s.t, interrupt: cancel, ended: make(chan struct{})}
	env := func(name string) (string, bool) {
		value, ok := s.env[name]
		return value, ok
	}
	go func() {
		defer close(c.ended)
		c.code = run(ctx, cli.Streams{Out: &c.output, Err: &c.output, Env: env}, args)
	}()
	s.t.Cleanup(func() {
		<-c.ended
		if s.t.Failed() {
			s.t.Logf("skerry %s\n%s", args, c.output.String())
		}
	})
	return c
}

func (c *runningCommand) says(text string) {
	c.t.Helper()
	soon(c.t, text, func() bool { return strings.Contains(c.output.String(), text) })
}

// The method passes waits until the mirror has completed a full pass that began after this method was called.
func (c *runningCommand) passes() {
	c.t.Helper()
	count := func() int { return strings.Count(c.output.String(), "full pass in") }
	before := count()
	soon(c.t, "two full passes", func() bool { return count() >= before+2 })
}

func (c *runningCommand) exits(code int, text string) {
	c.t.Helper()
	select {
	case <-c.ended:
	case <-time.After(2 * time.Minute):
		c.t.Fatalf("the command does not end; want %q", text)
	}
	if c.code != code || !strings.Contains(c.output.String(), text) {
		c.t.Fatalf("exit code %d; want %d and %q", c.code, code, text)
	}
}

func (s *switchover) index(of *serverProcess) *metastorev1.QueryMetadataResponse {
	s.t.Helper()
	response, err := of.QueryMetadata(s.t.Context(), everything("a", "b", "new"))
	if err != nil {
		s.t.Fatal(err)
	}
	return response
}

func (s *switchover) has(of *serverProcess, block *metastorev1.BlockMeta) bool {
	s.t.Helper()
	return slices.ContainsFunc(s.index(of).GetBlocks(), func(b *metastorev1.BlockMeta) bool { return b.GetId() == block.GetId() })
}

func (s *switchover) wantSameIndex() {
	s.t.Helper()
	stock, skerry := s.index(s.stock.store), s.index(s.skerry)
	if !proto.Equal(stock, skerry) {
		s.t.Fatalf("the indexes differ: Pyroscope's has %d blocks, and Skerry's %d", len(stock.GetBlocks()), len(skerry.GetBlocks()))
	}
}

// wantEachProfileOnce reads the objects of all blocks that an index lists.
func (s *switchover) wantEachProfileOnce(in *serverProcess) {
	s.t.Helper()
	for tenant, written := range s.profiles {
		all, different := s.worker(in).counted(tenant)
		if all != written || different != written {
			s.t.Errorf("tenant %s: %d profiles were written, and %d are found, %d of them different", tenant, written, all, different)
		}
	}
}

func (s *switchover) wantNoJobs() {
	s.t.Helper()
	response, err := s.skerry.PollCompactionJobs(s.t.Context(), &metastorev1.PollCompactionJobsRequest{JobCapacity: 4})
	if err != nil || len(response.GetCompactionJobs()) > 0 {
		s.t.Fatalf("a worker got %d jobs during the mirror: %v", len(response.GetCompactionJobs()), err)
	}
}

func (s *switchover) wantOutput(text string, args ...string) {
	s.t.Helper()
	output, _ := allOutput(s.t.Context(), append(args, "-addr", s.skerry.conn.Target())...)
	if !strings.Contains(output, text) {
		s.t.Fatalf("skerry %s lacks %q:\n%s", args, text, output)
	}
}

// TestMirrorToSkerry tests the invariants copy-is-complete, forget-only-copies, target-holds-back and letters-survive.
func TestMirrorToSkerry(t *testing.T) {
	s := newSwitchover(t, false)
	old := s.stock.store
	s.worker(old).work(s.fillJob(old))
	waiting := s.fillJob(old)

	// Kill the first mirror after it has copied some segments. The source compacts those segments before the second mirror starts.
	var output lockedBuffer
	first := startSkerry(t, s.args("mirror"), &output, &output)
	t.Cleanup(func() { _ = first.Kill() }) // It has ended, unless the test failed.
	soon(t, "the first copies", func() bool { return s.has(s.skerry, waiting[0]) })
	s.start("mirror").exits(1, "another mirror is running")
	s.stock.lookupsLeft.Store(0)
	s.worker(old).work(waiting)
	soon(t, "a lookup that hangs", func() bool { return s.stock.lookupsLeft.Load() < 0 })
	if err := first.Kill(); err != nil {
		t.Fatal(err)
	}
	s.stock.lookupsLeft.Store(1 << 40)
	s.stock.leader.Store(1)

	// Queries of the source return neither of the next two blocks. The first belongs to a tenant that the source does not list yet,
	// and the second has data that arrived days late.
	s.add(old, s.segment(0, "new"))
	s.add(old, s.segment(72*time.Hour, "a"))
	mirror := s.start("mirror")
	mirror.passes()
	s.wantSameIndex()
	s.start("mirror", "-from", s.skerry.conn.Target(), "-to", s.stock.addresses).exits(1, "-from and -to are swapped")

	// Writers add segments to both metastores. Skerry stores the segments that it gets, but runs no compaction jobs, dead letter
	// recovery or retention.
	onSkerry := s.fillJob(s.skerry)
	takenByOld := s.segment(0, "a")
	letter := s.deadLetter(takenByOld)
	s.wantOutput("bucket-mirrored", "doctor")
	soon(t, "the mirror on the status page", func() bool {
		_, page := s.skerry.get("/")
		return strings.Contains(page, "the mirror runs, with a lag of")
	})
	s.wantOutput("resumed", "compaction", "resume")
	const heldSweeps = `skerry_retention_sweeps_total{outcome="held"}`
	before := s.skerry.metric(heldSweeps)
	s.skerry.await("sweeps that hold back", func() bool { return s.skerry.metric(heldSweeps) > before })
	mirror.passes()
	s.wantNoJobs()
	if countLetters(t, s.bucket) != 1 || !s.has(s.skerry, onSkerry[0]) {
		t.Fatal("Skerry has taken a dead letter, or has lost a segment of its own")
	}
	s.add(old, takenByOld)
	if err := s.bucket.Delete(t.Context(), letter); err != nil {
		t.Fatal(err)
	}

	finish := s.start("mirror finish", "-timeout", "5s")
	mirror.exits(0, "taken over by the command: skerry mirror finish")
	finish.says("stop all replicas of the old metastore now")
	// The verification fails while a worker is still connected to the old metastore.
	s.worker(old).work(s.fillJob(old)[:1])
	finish.says("do not stop it yet")
	soon(t, "the second verification", func() bool { return strings.Count(finish.output.String(), "stop all replicas") == 2 })
	// The old metastore recovers one last dead letter, which no pass of the mirror sees. Another dead letter stays in the bucket.
	s.stock.stop()
	s.add(old, s.segment(0, "a"))
	s.deadLetter(s.segment(0, "b"))
	finish.exits(0, "Skerry has all blocks")
	soon(t, "Skerry takes the dead letters", func() bool { return countLetters(t, s.bucket) == 0 })
	s.wantEachProfileOnce(s.skerry)
	s.fillJob(s.skerry)
	s.worker(s.skerry).work(onSkerry[:1])
	s.wantEachProfileOnce(s.skerry)
	s.start("mirror finish").exits(0, "finished already")
	s.start("mirror finish", "-o", "json", "-timeout", "5s").exits(0, `"changed": false`)
}

// TestMirrorBack tests the invariants copy-is-complete and added-once.
func TestMirrorBack(t *testing.T) {
	s := newSwitchover(t, true)
	s.worker(s.skerry).work(s.fillJob(s.skerry))
	waiting := s.fillJob(s.skerry)
	mirror := s.start("mirror")
	mirror.says("mirroring")
	s.wantNoJobs()
	mirror.passes()
	mirror.interrupt()
	mirror.exits(0, "the migration of metastores is not finished")
	s.wantSameIndex()

	s.add(s.skerry, s.segment(72*time.Hour, "new"))
	s.add(s.stock.store, s.segment(0, "a"))
	s.stock.leader.Store(1)
	s.start("mirror finish").exits(0, "connect the compaction-workers to that metastore")
	s.wantNoJobs()
	s.worker(s.stock.store).work(waiting[:1])
	s.wantEachProfileOnce(s.stock.store)
	s.stock.mu.Lock()
	defer s.stock.mu.Unlock()
	for id, count := range s.stock.adds {
		if count > 1 {
			t.Errorf("block %s was added %d times", id, count)
		}
	}
}

func TestMirrorBackNoticesWorkersOnTheTarget(t *testing.T) {
	s := newSwitchover(t, true)
	waiting := s.fillJob(s.skerry)
	mirror := s.start("mirror")
	mirror.passes()
	s.worker(s.stock.store).work(waiting)
	mirror.exits(1, "compaction-workers are connected to that metastore")
}

// TestMirrorDistrustsAnEmptiedSource tests the invariant same-sides.
func TestMirrorDistrustsAnEmptiedSource(t *testing.T) {
	s := newSwitchover(t, false)
	s.worker(s.stock.store).work(s.fillJob(s.stock.store))
	mirror := s.start("mirror")
	mirror.passes()
	mirror.interrupt()
	mirror.exits(0, "2 blocks added")
	empty := startStock(t)
	empty.commitIndex.Store(0)
	s.start("mirror", "-from", empty.addresses).exits(1, "has lost its data or is a different metastore")
	s.wantSameIndex()
}

func TestMirrorCompares(t *testing.T) {
	s := newSwitchover(t, false)
	old := s.stock.store
	s.worker(old).work(s.fillJob(old))
	s.add(old, s.segment(72*time.Hour, "new"))
	mirror := s.start("mirror", "-compare", "-compare-interval", "10ms")
	mirror.says(`late_data: tenant "new"`)
	mirror.passes()
	mirror.interrupt()
	mirror.exits(0, "equal")

	newest := s.segment(0, "a")
	s.stock.hidden.Store(&newest.Id)
	s.add(old, newest)
	mirror = s.start("mirror", "-compare", "-compare-interval", "10ms")
	mirror.says("lists block " + newest.GetId())
	mirror.interrupt()
	mirror.exits(1, "the two sides gave different responses")
}

func TestMirrorRefusals(t *testing.T) {
	s := newSwitchover(t, false)
	skerry, other := s.skerry.conn.Target(), s.stock.store.conn.Target()
	s.add(s.stock.store, s.segment(0, "a"))
	s.start("mirror").exits(1, "lists no tenant")
	s.worker(s.stock.store).work(s.fillJob(s.stock.store)[:1])
	down := startStock(t)
	down.stop()
	// The nodes do not use this bucket, so they never see the mirror's record.
	elsewhere := t.TempDir()
	if err := os.CopyFS(elsewhere, os.DirFS(s.folder)); err != nil {
		t.Fatal(err)
	}
	first, second, _ := strings.Cut(s.stock.addresses, ",")
	s.start("mirror", "-from", skerry).exits(2, "must be different metastores")
	s.start("mirror", "-from", "old").exits(2, "want HOST:PORT")
	s.start("mirror", "-rate", "NaN").exits(2, "want 0 or more")
	s.start("mirror", "-from", other).exits(1, "both Skerry")
	s.start("mirror", "-from", first, "-to", second).exits(1, "neither -from nor -to is Skerry")
	s.start("mirror", "-from", skerry, "-to", s.stock.addresses).exits(1, "are -from and -to swapped?")
	s.start("mirror", "-from", down.addresses, "-timeout", "2s").exits(1, "is Pyroscope's metastore running")
	s.start("mirror", "-storage.filesystem.dir", filepath.Join(s.folder, "blocks")).exits(1, "has no blocks")
	s.start("mirror", "-storage.filesystem.dir", elsewhere, "-timeout", "5s").exits(1, "give the nodes the same -storage settings")
	s.start("mirror finish").exits(1, "no mirror is active")
	for _, folder := range []string{s.folder, elsewhere} {
		records, err := filepath.Glob(filepath.Join(folder, "skerry-*"))
		if err != nil || len(records) > 0 || s.skerry.blocksHeld() > 0 || len(s.skerry.paused()) > 0 {
			t.Errorf("a refused mirror has left %q, blocks or a pause: %v", records, err)
		}
	}
	s.add(s.skerry, s.segment(0, "new"))
	s.start("mirror").exits(1, `already has data (for example of tenant "new")`)
}
