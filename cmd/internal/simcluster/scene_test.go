package simcluster

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/internal/harness/simnet"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
)

// scene is a simulation without clients and faults, in which a test is the only operator.
type scene struct {
	*operation
	t *testing.T
}

func play(t *testing.T, format uint32, script func(scene, *cluster)) {
	playPlan(t, Plan{Format: format, Groups: 2}, script)
}

func playPlan(t *testing.T, plan Plan, script func(scene, *cluster)) {
	if err := tryPlan(t, plan, script); err != nil {
		t.Error(err)
	}
}

// tryPlan returns the run's violation, if it has one.
func tryPlan(t *testing.T, plan Plan, script func(scene, *cluster)) (err error) {
	plan.Start = time.Date(2030, 1, 1, 11, 55, 0, 0, time.UTC)
	simnet.Test(t, func(t *testing.T) {
		_, err = runWith(t.Context(), plan, t.TempDir(), func(s *simulation) {
			done := make(chan struct{})
			go func() { // A fatal error ends only this goroutine, so the cluster is still shut down.
				defer close(done)
				time.Sleep(recoveryTime)
				played := scene{&operation{simulation: s}, t}
				played.awaitLeaders(s.live.Load())
				script(played, s.live.Load())
			}()
			<-done
		})
	})
	return err
}

func (s scene) must(errs ...error) {
	s.t.Helper()
	if err := errors.Join(errs...); err != nil {
		s.t.Fatal(err)
	}
}

// awaitLeaders waits until each group has a leader that accepts writes. Election timeouts are random, and a split vote
// repeats them, so no fixed pause after a start is enough.
func (s scene) awaitLeaders(c *cluster) {
	s.t.Helper()
	s.must(await(s.life, 2*time.Minute, func() error {
		state, err := c.state(s.life)
		for _, group := range state.GetMap().GetGroups() {
			leads := func(m *machine) bool { return m.runs() && m.node.Load().LeaderEpoch(group.GetGroupId()) > 0 }
			if !slices.ContainsFunc(c.members(), leads) {
				return fmt.Errorf("group %d has no leader", group.GetGroupId())
			}
		}
		return err
	}))
}

func (s scene) layout(c *cluster) *clusterv1.RangeMap {
	state, err := c.state(s.life)
	s.must(err)
	return state.GetMap()
}

func (s scene) saved(c *cluster) backup.Backup {
	b, err := s.commands(c).BackUp(s.life, "backups")
	s.must(err)
	return b
}

// restored returns a new cluster of one node.
func (s scene) restored(b backup.Backup, takeOver recovery.TakeOver) *cluster {
	c, err := s.newCluster(1)
	s.must(err)
	c.start()
	s.must(s.load(s.life, c, recovery.RestoreOptions{Nodes: c.addresses(), Restore: b.Name(), TakeOver: takeOver}))
	return c
}

// addBlock writes and adds a block with data of one tenant. A segment has no owner.
func (s scene) addBlock(c *cluster, owner string, level uint32) error {
	data := content{}
	for len(data) == 0 {
		for _, d := range s.model.ingest(time.Now()) {
			if d.tenant == s.model.tenants[steadyTenants] {
				data.add(d)
			}
		}
	}
	block, err := s.upload(s.life, ulid.Make(), owner, 1, level, data, "a test")
	s.must(err)
	_, err = ask(s.life, c.index.AddBlock, &metastorev1.AddBlockRequest{Block: block})
	return err
}

// poll returns the number of jobs that a worker gets in a few polls.
func (s scene) poll(c *cluster) (jobs int) {
	for range 4 {
		time.Sleep(pollInterval)
		response, err := ask(s.life, c.compaction.PollCompactionJobs, &metastorev1.PollCompactionJobsRequest{JobCapacity: workerSlots})
		s.must(err)
		jobs += len(response.GetCompactionJobs())
	}
	return jobs
}
