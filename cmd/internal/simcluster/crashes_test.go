package simcluster

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/internal/harness/simnet"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/internal/harness/testworker"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// crashScene has two routers, and workers whose processes the test starts and kills.
type crashScene struct {
	scene
	cluster *cluster
	routers []*machine
	host    *simnet.Host
	dials   int
}

func playCrashes(t *testing.T, script func(*crashScene)) {
	playPlan(t, Plan{Format: clusterv1.MaxFormat, Groups: 2, NoObjects: true}, func(base scene, c *cluster) {
		s := &crashScene{scene: base, cluster: c, routers: []*machine{c.router, c.newMachine()}}
		s.host = c.network.Host("worker")
		defer s.host.Close()
		s.routers[1].start()
		time.Sleep(time.Minute) // Leaders are balanced meanwhile, and a new one would forget the losses.
		script(s)
	})
}

func plainBlock(tenant string, level uint32) *metastorev1.BlockMeta {
	now := time.Now().UnixMilli()
	return &metastorev1.BlockMeta{
		FormatVersion: 1, Id: ulid.Make().String(), Tenant: 1, Shard: 1, CompactionLevel: level, Size: 100,
		MinTime: now, MaxTime: now, StringTable: []string{"", tenant, "cart"},
		Datasets: []*metastorev1.Dataset{{Tenant: 1, Name: 2, MinTime: now, MaxTime: now, Size: 50}},
	}
}

// queueJobs adds the ten blocks of some jobs of level 2 to each of some tenants, which spread over the groups.
func (s *crashScene) queueJobs(tenants, jobsEach int) {
	for n := range tenants * jobsEach * 10 {
		block := plainBlock(fmt.Sprint("queued-", n%tenants), 2)
		_, err := ask(s.life, s.cluster.index.AddBlock, &metastorev1.AddBlockRequest{Block: block})
		s.must(err)
	}
}

// workerProcess is one life of a worker.
type workerProcess struct {
	*crashScene
	slots int
	conn  *grpc.ClientConn
	jobs  testworker.Jobs[struct{}]
}

func (s *crashScene) startWorker(slots int) *workerProcess {
	w := &workerProcess{crashScene: s, slots: slots, jobs: testworker.Jobs[struct{}]{}}
	w.connect()
	return w
}

// connect takes the routers in turn.
func (w *workerProcess) connect() {
	w.dials++
	conn, err := dialFrom(w.host, w.routers[w.dials%2].address)
	w.must(err)
	w.conn = conn
	w.t.Cleanup(func() { _ = conn.Close() })
}

func (w *workerProcess) disconnect() { w.must(w.conn.Close()) }

// poll waits for the next poll, and returns the number of jobs that the worker then holds.
func (w *workerProcess) poll() int {
	time.Sleep(pollInterval)
	return w.send(w.jobs.Poll(w.slots))
}

func (w *workerProcess) send(request *metastorev1.PollCompactionJobsRequest) int {
	w.t.Helper()
	w.must(await(w.life, time.Minute, func() error {
		response, err := ask(w.life, metastorev1.NewCompactionServiceClient(w.conn).PollCompactionJobs, request)
		if err == nil {
			w.jobs.Follow(response)
		}
		return err
	}))
	return len(w.jobs)
}

// finishJobs lets all jobs succeed, and returns the number of sources of each.
func (w *workerProcess) finishJobs() (sources []int) {
	for _, j := range w.jobs {
		finishJob(j)
		if len(j.SourceBlocks) > 0 {
			sources = append(sources, len(j.SourceBlocks))
		}
	}
	return sources
}

func finishJob(j *testworker.Job[struct{}]) {
	if len(j.SourceBlocks) == 0 { // It only deletes objects.
		j.Succeed(nil)
		return
	}
	j.Result = &metastorev1.CompactedBlocks{
		SourceBlocks: &metastorev1.BlockList{Tenant: j.Tenant, Shard: j.Shard, Blocks: j.SourceBlocks},
		NewBlocks:    []*metastorev1.BlockMeta{plainBlock(j.Tenant, j.CompactionLevel+1)},
	}
}

func (w *workerProcess) sourcesHeld() (sources int) {
	for _, j := range w.jobs {
		sources += len(j.SourceBlocks)
	}
	return sources
}

// A comeback returns the next life of a worker that has died, for the nth time from 0 on.
type comeback func(w *workerProcess, n int) *workerProcess

func atOnce(w *workerProcess, _ int) *workerProcess {
	w.disconnect()
	time.Sleep(time.Second)
	return w.startWorker(w.slots)
}

// withBackoff waits as Kubernetes does.
func withBackoff(w *workerProcess, n int) *workerProcess {
	w.disconnect()
	time.Sleep(min(10*time.Second<<n, 5*time.Minute))
	return w.startWorker(w.slots)
}

func elsewhere(w *workerProcess, n int) *workerProcess {
	w.host = w.cluster.network.Host(fmt.Sprint("worker-", n))
	w.t.Cleanup(w.host.Close)
	return atOnce(w, n)
}

// behindPool keeps the connection, as a proxy with a pool of connections does.
func behindPool(w *workerProcess, _ int) *workerProcess {
	time.Sleep(10 * time.Second)
	clear(w.jobs)
	return w
}

// runPod restarts a worker whenever its jobs have more sources than fit into its memory. It returns the process that
// has compacted the wanted blocks, the jobs held at each crash, and the sizes of the finished jobs.
func (s *crashScene) runPod(slots, fitting, wanted int, again comeback) (w *workerProcess, crashes, sizes []int) {
	s.t.Helper()
	w = s.startWorker(slots)
	for began := time.Now(); wanted > 0; {
		if time.Since(began) > 30*time.Minute {
			s.t.Fatalf("%d blocks are left after crashes with %v jobs", wanted, crashes)
		}
		if held := w.poll(); w.sourcesHeld() > fitting {
			w = again(w, len(crashes))
			crashes = append(crashes, held)
			continue
		}
		wanted -= w.sourcesHeld()
		sizes = append(sizes, w.finishJobs()...)
	}
	s.t.Logf("the worker crashed with %v jobs", crashes)
	return w, crashes, sizes
}

// work lets a worker finish all that it gets for some time, and returns the most jobs that it has held.
func (w *workerProcess) work(length time.Duration) (most int) {
	for began := time.Now(); time.Since(began) < length; w.finishJobs() {
		most = max(most, w.poll())
	}
	return most
}

// fill lets a worker run its jobs for some time without finishing any, and returns their number.
func (w *workerProcess) fill(length time.Duration) int {
	for began := time.Now(); time.Since(began) < length; {
		w.poll()
	}
	return len(w.jobs)
}

// wantAdvice checks the command of doctor's finding about crashes. The empty text stands for no finding.
func (s *crashScene) wantAdvice(text string) {
	s.t.Helper()
	state, err := s.cluster.state(s.life)
	s.must(err)
	advice := ""
	for _, f := range state.GetFindings() {
		if f.GetCode() == "workers-crashing" {
			advice = f.GetCommand()
		}
	}
	if (advice == "") != (text == "") || !strings.Contains(advice, text) {
		s.t.Errorf("doctor's advice about crashes is %q, want %q", advice, text)
	}
}

// This tests the invariant lost-jobs-get-less-company. The worker has 16 slots, and memory for four jobs. Each job is
// lost twice, and then finishes whole.
func TestSmallWorkerCompactsItsBacklog(t *testing.T) {
	for name, again := range map[string]comeback{
		"at once": atOnce, "with a back-off": withBackoff, "at new addresses": elsewhere, "behind a pool of connections": behindPool,
	} {
		t.Run(name, func(t *testing.T) {
			if name != "at once" {
				slowtest.Skip(t)
			}
			playCrashes(t, func(s *crashScene) {
				s.queueJobs(16, 2)
				_, crashes, sizes := s.runPod(16, 40, 320, again)
				if len(crashes) > 5 || slices.Min(sizes) != 10 {
					t.Errorf("the worker crashed with %v jobs, and finished jobs of %v blocks", crashes, sizes)
				}
			})
		})
	}
}

// Two kills have hit the same long jobs. They must not keep the worker from other work.
func TestLongSuspectsLeaveTheOtherSlotsFree(t *testing.T) {
	slowtest.Skip(t)
	playCrashes(t, func(s *crashScene) {
		s.queueJobs(1, 4)
		w := s.startWorker(8)
		for n, want := range []int{4, 4, 2} {
			if w = atOnce(w, n); w.fill(6*pollInterval) != want {
				t.Fatalf("in attempt %d the worker holds %d jobs, want %d", n+1, len(w.jobs), want)
			}
		}
		s.queueJobs(4, 1)
		if held := w.fill(3 * pollInterval); held != 6 {
			t.Errorf("with two suspects and four new jobs the worker holds %d jobs", held)
		}
		if held := w.fill(time.Minute); held != 8 {
			t.Errorf("the other suspects have waited for a minute, and the worker holds %d jobs", held)
		}
	})
}

// Two workers are half busy, and some blocks kill any worker. Only their own jobs may be left, and no other is halved.
func TestFatalJobsDoNotSlowTheOthers(t *testing.T) {
	slowtest.Skip(t)
	for count := 1; count <= 3; count++ {
		playCrashes(t, func(s *crashScene) {
			workers := []*workerProcess{s.startWorker(8), s.startWorker(8)}
			var fatal []string
			company, added, done := map[string][]int{}, 0, 0
			for began := time.Now(); time.Since(began) < 165*time.Second; {
				for i, w := range workers {
					s.queueJobs(4, 1)
					added += 40
					time.Sleep(pollInterval / 2)
					held, dies := w.send(w.jobs.Poll(w.slots)), false
					for _, j := range w.jobs {
						if len(fatal) < count && !dies {
							fatal = append(fatal, j.SourceBlocks[7])
						}
						for _, id := range fatal {
							if slices.Contains(j.SourceBlocks, id) {
								dies, company[id] = true, append(company[id], held)
							}
						}
					}
					if dies {
						w.disconnect()
						workers[i] = s.startWorker(8)
					} else {
						done += w.sourcesHeld()
						w.finishJobs()
					}
				}
			}
			t.Logf("%d of %d blocks wait; the fatal blocks ran among %v jobs", added-done, added, company)
			for _, held := range company {
				if len(held) != 4 || held[2] > 2 || held[3] > 1 {
					t.Errorf("a fatal block ran among %v jobs, want at most two in its third attempt, and then alone", held)
				}
			}
			if added-done > 10*count {
				t.Errorf("with %d fatal blocks, %d wait", count, added-done)
			}
			s.wantAdvice("job-byte-capacity")
		})
	}
}

func TestFatalJobLeavesALoneWorkerItsSlots(t *testing.T) {
	slowtest.Skip(t)
	playCrashes(t, func(s *crashScene) {
		s.queueJobs(1, 8)
		w := s.startWorker(8)
		w.poll()
		fatal := slices.Min(slices.Collect(maps.Keys(w.jobs)))
		for n, began := 0, time.Now(); time.Since(began) < 4*time.Minute; w.poll() {
			if w.jobs[fatal] != nil {
				w = withBackoff(w, n)
				n++
			}
			w.finishJobs()
		}
		s.queueJobs(16, 1)
		if most := w.work(3 * pollInterval); most != 8 {
			t.Errorf("the worker gets up to %d jobs", most)
		}
		s.wantAdvice("job-concurrency")
		w.work(6 * time.Minute)
		s.wantAdvice("")
	})
}

// The worker has memory for two blocks. The job and its halves get four attempts each, and the quarters only one.
func TestJobThatDoesNotFitIsHalved(t *testing.T) {
	slowtest.Skip(t)
	playCrashes(t, func(s *crashScene) {
		s.queueJobs(1, 1)
		_, crashes, sizes := s.runPod(1, 2, 10, atOnce)
		if len(crashes) != 4+2*4+2 || slices.Max(sizes) != 2 {
			t.Errorf("the worker crashed %d times, and then finished jobs of %v blocks", len(crashes), sizes)
		}
	})
}

// The worker lives, but cannot read the bucket. One job in each poll would take over three minutes afterwards.
func TestSuspectsOfAnOutageCatchUp(t *testing.T) {
	slowtest.Skip(t)
	playCrashes(t, func(s *crashScene) {
		const jobs = 48
		s.queueJobs(1, jobs)
		w, attempts := s.startWorker(4), 0
		for ; attempts < 2*jobs; clear(w.jobs) {
			attempts += w.poll()
		}
		polls := 0
		for left := jobs; left > 0 && polls < jobs; polls++ {
			w.poll()
			left -= len(w.finishJobs())
		}
		if polls > jobs*2/3 {
			t.Errorf("%d jobs took %d polls", jobs, polls)
		}
	})
}

// This tests the invariant healthy-workers-keep-their-slots. Each case happens several times to a worker whose slots
// are full, and returns the worker that goes on. That must then fill its slots within the given time.
func TestHealthyWorkersKeepTheirSlots(t *testing.T) {
	slowtest.Skip(t)
	const slots = 4
	for name, test := range map[string]struct {
		times  int
		within time.Duration
		happen comeback
		// losesOften means that doctor may report the lost jobs.
		losesOften bool
	}{
		"an eviction": {1, pollInterval, atOnce, false},
		"rolling restarts whose grace period ends too soon": {4, pollInterval, func(w *workerProcess, n int) *workerProcess {
			request := w.jobs.Poll(0)
			request.StatusUpdates = request.StatusUpdates[1:]
			w.send(request)
			return atOnce(w, n)
		}, true},
		"a sidecar that restarts, so that jobs fail": {3, 3 * pollInterval, func(w *workerProcess, n int) *workerProcess {
			w.finishJobs()
			w.work(4 * pollInterval)
			w.poll()
			return atOnce(w, n)
		}, true},
		"changes of router": {4, pollInterval, func(w *workerProcess, _ int) *workerProcess {
			w.disconnect()
			w.connect()
			return w
		}, false},
		"corrupt blocks": {6, pollInterval, func(w *workerProcess, _ int) *workerProcess {
			delete(w.jobs, slices.Min(slices.Collect(maps.Keys(w.jobs)))) // A worker does not report a failed job.
			return w
		}, true},
		// The lost jobs look like those of a worker with too little memory. So each of the two groups starts them in
		// small company, for up to 13 polls.
		"an outage of the bucket": {12, 27 * pollInterval, func(w *workerProcess, _ int) *workerProcess {
			clear(w.jobs)
			return w
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			playCrashes(t, func(s *crashScene) {
				s.queueJobs(16, 8)
				w := s.startWorker(slots)
				for n := range test.times {
					w.poll()
					w = test.happen(w, n)
				}
				if most := w.work(test.within); most != slots {
					t.Errorf("the worker gets up to %d jobs", most)
				}
				w.work(20 * time.Second) // By then the last leases have expired.
				if most := w.work(4 * pollInterval); most != slots {
					t.Errorf("later the worker gets up to %d jobs", most)
				}
				if !test.losesOften {
					s.wantAdvice("")
				}
			})
		})
	}
}

// A busy worker finishes one job in every third poll, while its
// neighbours are lost. It must refill that slot each time, even with a job that was lost.
func TestBusyWorkerOutlivesItsNeighbours(t *testing.T) {
	const slots = 8
	for name, losses := range map[string]int{"one eviction": 1, "two": 2} {
		t.Run(name, func(t *testing.T) {
			playCrashes(t, func(s *crashScene) {
				s.queueJobs(1, slots*(1+losses))
				busy := s.startWorker(slots)
				busy.fill(2 * pollInterval)
				for range losses {
					evicted := s.startWorker(slots)
					if held := evicted.poll(); held != slots {
						t.Fatalf("the neighbour holds %d jobs", held)
					}
					evicted.disconnect()
					busy.poll()
				}
				busy.fill(90 * time.Second)
				for n := range slots {
					first := slices.Min(slices.Collect(maps.Keys(busy.jobs)))
					finishJob(busy.jobs[first])
					if held := busy.fill(3 * pollInterval); held != slots {
						t.Fatalf("after %d results the worker holds %d jobs", n+1, held)
					}
				}
				s.wantAdvice("") // The jobs were taken up one by one, but lost together.
			})
		})
	}
}

// A quiet worker holds two long jobs when it is killed. Its successor must take other jobs beside them.
func TestEvictedJobsLeaveTheOtherSlotsFree(t *testing.T) {
	slowtest.Skip(t)
	playCrashes(t, func(s *crashScene) {
		s.queueJobs(1, 2)
		w := s.startWorker(8)
		w.poll()
		if w = atOnce(w, 0); w.fill(7*pollInterval) != 2 {
			t.Fatalf("after the eviction the worker holds %d jobs", len(w.jobs))
		}
		s.queueJobs(8, 1)
		if held := w.fill(3 * pollInterval); held != 8 {
			t.Errorf("the worker holds %d jobs", held)
		}
	})
}

// startWorkerAt starts a worker on a new host, where later workers start too.
func (s *crashScene) startWorkerAt(host string, slots int) *workerProcess {
	s.host = s.cluster.network.Host(host)
	s.t.Cleanup(s.host.Close)
	return s.startWorker(slots)
}

// A neighbour's crashes must not slow healthy workers, or a new one.
func TestSmallWorkerAmongHealthyOnes(t *testing.T) {
	slowtest.Skip(t)
	playCrashes(t, func(s *crashScene) {
		s.queueJobs(1, 200)
		healthy := []*workerProcess{s.startWorkerAt("first", 16), s.startWorkerAt("second", 16)}
		small, crashes := s.startWorkerAt("small", 4), 0
		for range 4 {
			for _, w := range healthy {
				w.send(w.jobs.Poll(w.slots))
				w.finishJobs()
			}
			if small.poll() > 1 {
				small = atOnce(small, crashes)
				crashes++
			}
			small.finishJobs()
		}
		for _, w := range append(healthy, small) {
			w.send(w.jobs.Poll(0))
		}
		if held := s.startWorkerAt("new", 16).work(time.Minute); crashes < 2 || held != 16 {
			t.Errorf("the small worker crashed %d times, and a new one holds %d jobs", crashes, held)
		}
	})
}

// Workers that have done well are not short of memory, even if their present jobs take minutes.
func TestEvictionsOfProvenWorkersAreNoFinding(t *testing.T) {
	slowtest.Skip(t)
	playCrashes(t, func(s *crashScene) {
		s.queueJobs(1, 60)
		workers := []*workerProcess{s.startWorkerAt("first", 4), s.startWorkerAt("second", 4)}
		for round := range 30 {
			for _, w := range workers {
				w.send(w.jobs.Poll(w.slots))
				if round < 4 {
					w.finishJobs()
				}
			}
			time.Sleep(pollInterval)
		}
		workers[0].disconnect()
		workers[1].fill(2 * pollInterval)
		workers[1].disconnect()
		if held := s.startWorkerAt("third", 8).fill(6 * pollInterval); held != 8 {
			t.Errorf("the successor holds %d jobs", held)
		}
		s.wantAdvice("")
	})
}

// Two workers that held jobs at the same time are not one worker that crashes twice, although neither has a result yet.
func TestEvictionsOfNewNeighboursAreNoFinding(t *testing.T) {
	slowtest.Skip(t)
	playCrashes(t, func(s *crashScene) {
		s.queueJobs(1, 8)
		first, second := s.startWorkerAt("first", 4), s.startWorkerAt("second", 4)
		for range 2 {
			first.poll()
			second.send(second.jobs.Poll(second.slots))
		}
		first.disconnect()
		second.fill(2 * pollInterval)
		second.disconnect()
		s.startWorkerAt("third", 1).fill(6 * pollInterval) // Only a poll finds that the leases have expired.
		s.wantAdvice("")
	})
}

func TestStatusNamesTheWorkerOfEachJob(t *testing.T) {
	playCrashes(t, func(s *crashScene) {
		s.queueJobs(8, 1)
		first := s.startWorker(4)
		first.poll()
		s.host = s.cluster.network.Host("neighbour")
		defer s.host.Close()
		s.startWorker(4).poll()
		status, err := ask(s.life, s.cluster.admin.CompactionStatus, &adminv1.CompactionStatusRequest{})
		s.must(err)
		jobs := 0
		for _, group := range status.GetGroups() {
			for _, j := range group.GetStatus().GetJobs() {
				want := "neighbour"
				if first.jobs[j.GetName()] != nil {
					want = "worker"
				}
				if jobs++; !strings.HasPrefix(j.GetWorker(), want) {
					t.Errorf("job %s runs on %q, want %s", j.GetName(), j.GetWorker(), want)
				}
			}
		}
		if jobs != 8 {
			t.Errorf("%d jobs are listed", jobs)
		}
	})
}
