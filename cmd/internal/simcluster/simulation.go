// Package simcluster runs a whole cluster in simulated time: real nodes and routers, clients that behave like Pyroscope's, operators
// who run every operation of the manual, and faults. A model knows what must be in the index and in the bucket. See DESIGN.md.
package simcluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/skerrydb/skerry/internal/harness/history"
	"github.com/skerrydb/skerry/internal/harness/simnet"
	"github.com/skerrydb/skerry/internal/retry"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// simulation is one run.
type simulation struct {
	plan  Plan
	scale scale
	dir   string
	log   *zap.Logger
	model *model
	// life ends at the first violation, or after the final check.
	life      context.Context
	processes sync.WaitGroup

	network  *simnet.Network
	clients  *simnet.Host
	machines atomic.Int64
	// objects wraps the model's bucket with the retries of a real client, and places does the same for backupBucket.
	objects      objects.Bucket
	backupBucket *bucket
	places       places
	// live is the cluster that clients use.
	live atomic.Pointer[cluster]
	// diverted holds, for each kind of client, the metastore that it uses instead of the live cluster during a switch of metastores.
	diverted       [clientKinds]atomic.Pointer[cluster]
	workersStopped atomic.Bool
	// piling keeps the regular workers away during operation.pileUp.
	piling atomic.Bool
	// footersOff makes the workers that have the choice take the metadata of source blocks from the metastore.
	footersOff atomic.Bool
	trouble    atomic.Pointer[trouble]
	// While lettersOnly is above 0, writers leave dead letters instead of adding their segments.
	lettersOnly atomic.Int32
	// While calm is set, the planned faults wait.
	calm atomic.Bool

	operators
	// faults tracks the injected faults, and failures lists the calls that have failed while none was active. The model's lock guards both.
	faults   activity
	failures []string
	// calls holds the outcomes of all clients' calls, by which doctor is judged.
	calls history.Calls

	queries, compacted, merged, deleted, partitions, injected, longQueues, largeJobs atomic.Int64
}

// Run carries out a plan. It must be called in a testing/synctest bubble. It leaves the plan, the history and the servers' log in the
// given folder. If a rule is broken, the error is a *Violation.
func Run(ctx context.Context, plan Plan, dir string) (Coverage, error) {
	return runWith(ctx, plan, dir, (*simulation).run)
}

// runWith starts the plan's first cluster, runs a script, and stops all processes.
func runWith(ctx context.Context, plan Plan, dir string, script func(*simulation)) (_ Coverage, err error) {
	time.Sleep(time.Until(plan.Start))
	var files [3]*os.File
	for i, name := range []string{"plan.json", "history.log", "servers.log"} {
		if files[i], err = os.Create(filepath.Join(dir, name)); err != nil {
			return Coverage{}, err
		}
		defer func() { err = errors.Join(err, files[i].Close()) }()
	}
	life, end := context.WithCancel(ctx)
	defer end()
	s := &simulation{
		plan: plan, scale: plan.scale(), dir: dir, life: life, network: simnet.New(), backupBucket: newBucket("backups"),
		log: zap.New(zapcore.NewCore(zapcore.NewConsoleEncoder(zap.NewDevelopmentEncoderConfig()), files[2], zap.InfoLevel)),
	}
	s.clients = s.network.Host(clientsHost)
	s.model = newModel(&journal{start: time.Now(), stop: end, history: files[1]}, newBucket("profiles"), s.scale.retention.Grace)
	if err = errors.Join(json.NewEncoder(files[0]).Encode(plan), s.open()); err == nil {
		script(s)
	}
	end()
	s.processes.Wait()
	s.clients.Close()
	covered := s.coverage()
	time.Sleep(time.Hour) // Let all timers fire, because synctest fails if goroutines remain blocked.
	for _, broken := range s.model.steady.Check().First {
		s.model.violate(RuleLinearizable, broken.String(), nil)
	}
	if s.model.violation != nil {
		err = errors.Join(err, s.model.violation)
	}
	return covered, errors.Join(err, os.RemoveAll(filepath.Join(dir, "data")))
}

func (s *simulation) open() (err error) {
	if s.objects, err = objects.Retrying(s.model.bucket, objects.RetryOptions{}, prometheus.NewRegistry()); err != nil {
		return err
	}
	if s.places.bucket, err = objects.Retrying(s.backupBucket, objects.RetryOptions{}, prometheus.NewRegistry()); err != nil {
		return err
	}
	c, err := s.newCluster(nodesMin)
	if err != nil {
		return err
	}
	s.live.Store(c)
	s.faults.ended = time.Now() // Give the first elections as much time as those after a fault.
	return c.bootstrap(s.plan)
}

func (s *simulation) run() {
	if err := s.writePast(s.life); err != nil {
		s.model.violate(RuleServes, err.Error(), nil)
		return
	}
	s.processes.Go(func() { s.agePast(s.life) })
	s.processes.Go(func() { s.watchFormat(s.life) })
	s.processes.Go(func() { s.removeBroken(s.life) })
	s.processes.Go(func() { s.watchAlarms(s.life) })
	s.processes.Go(func() { s.judgeHeadlines(s.life) })
	s.processes.Go(func() { s.judgeUnindexed(s.life) })
	writing, stopWriting := context.WithCancel(s.life)
	var flushing, faults sync.WaitGroup
	for shard := range uint32(shards) {
		flushing.Go(func() { s.write(writing, shard+1) })
	}
	for _, t := range s.model.tenants {
		s.processes.Go(func() { s.read(s.life, t) })
	}
	for _, version := range s.plan.Workers {
		w := &worker{simulation: s, version: version, jobs: map[string]*job{}}
		s.processes.Go(func() { w.run(s.life) })
	}
	eventful, cancel := context.WithTimeout(s.life, s.plan.Length)
	defer cancel()
	faults.Go(func() { s.injectFaults(eventful, s.plan.Faults) })
	faults.Go(func() { s.toggleMerging(eventful) })
	faults.Go(func() { s.togglePartial(eventful) })
	sleep(eventful, recoveryTime)
	s.followSteps(eventful)
	faults.Wait()
	sleep(s.life, recoveryTime+5*s.scale.query)
	if s.plan.Seed%3 == 1 {
		s.stallJobs()
	}
	if s.plan.Outages > 0 {
		s.loseGroups()
	}
	stopWriting()
	flushing.Wait()
	s.finalCheck()
}

// watchFormat keeps model.keepsOrphans up to date. Groups activate a data format a little later than the directory.
func (s *simulation) watchFormat(ctx context.Context) {
	for format := s.plan.Format; ctx.Err() == nil; sleep(ctx, recoveryTime) {
		if !clusterv1.FeatureOrphanCollection.In(format) {
			s.model.locked(func() { s.model.keepsOrphans.ended = time.Now().Add(2 * recoveryTime) })
		}
		if state, err := s.live.Load().state(ctx); err == nil {
			format = state.GetMap().GetCluster().FormatOrFirst()
		}
	}
}

var sleep = retry.Pause

// errStuck marks a step that had to succeed, but timed out.
var errStuck = errors.New("no success")

// await repeats an attempt until it succeeds, with pauses that grow to a sixtieth of the timeout.
func await(ctx context.Context, timeout time.Duration, attempt func() error) error {
	deadline := time.Now().Add(timeout)
	for pause := time.Second; ; pause = min(pause*5/4, timeout/60) {
		err := attempt()
		switch {
		case err == nil:
			return nil
		case !sleep(ctx, pause):
			return ctx.Err()
		case time.Now().After(deadline):
			return fmt.Errorf("%w within %s: %w", errStuck, timeout, err)
		}
	}
}
