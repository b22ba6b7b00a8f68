package simcluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	cliclient "github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/survey"
	"github.com/skerrydb/skerry/internal/harness/history"
	"github.com/skerrydb/skerry/planner/doctor"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// This file checks skerry doctor in both directions: it warns of a stall, and is silent once all is well.

// trouble is what happens to every job that has sources.
type trouble struct {
	// hangs makes the jobs run for as long as the trouble lasts. Otherwise they fail.
	hangs bool
	// blind makes the jobs find no objects, as in the wrong bucket.
	blind bool
	// only, if set, limits the trouble to one tenant's jobs.
	only string
}

// warnings returns doctor's findings, without those for information, in the order in which it prints them.
func (c *cluster) warnings(ctx context.Context) ([]*nodev1.Finding, error) {
	found, err := survey.Take(ctx, &cliclient.Client{Timeout: 10 * time.Second}, c.conn, 2*time.Second)
	all := slices.DeleteFunc(found.Findings(), func(f *nodev1.Finding) bool { return f.Severity == nodev1.Finding_SEVERITY_INFO })
	slices.SortStableFunc(all, doctor.CompareFindings)
	return all, err
}

// RuleHeadline is broken by a claim of failures that did not happen, and by silence about those that did.
const RuleHeadline Rule = "doctor says whose calls fail"

// RuleRecovery is the invariant no-recovery-for-a-group-that-commits.
const RuleRecovery Rule = "doctor offers no recovery for a group that commits"

// judgeHeadlines runs doctor during and after faults of any kind, and compares its headline with what the clients saw.
func (s *simulation) judgeHeadlines(ctx context.Context) {
	for sleep(ctx, rand.N(10*time.Second)) {
		faulty := false
		s.model.locked(func() { faulty = s.faults.since(time.Now().Add(-recoveryTime)) })
		if !faulty {
			continue
		}
		c := s.live.Load()
		judgeRecovery := history.WatchQuorums(ctx, c.admin)
		began := time.Now()
		// No reader may query during a short fault, so a query of all groups runs beside doctor's own probe.
		var witness sync.WaitGroup
		witness.Go(func() {
			limited, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			_, _ = c.tenants.GetTenants(limited, &metastorev1.GetTenantsRequest{}) // s.calls records the outcome.
		})
		found, err := survey.Take(ctx, &cliclient.Client{Timeout: commandTimeout}, c.conn, 2*time.Second)
		witness.Wait()
		ended := time.Now()
		if err := judgeRecovery(fmt.Sprint(found.Findings())); err != nil {
			s.model.locked(func() { s.model.violate(RuleRecovery, err.Error(), nil) })
		}
		v := found.Verdict()
		claim := history.Claim{
			Router: c.router.address, Began: began, Ended: ended, AddsFail: v.AddsFail, QueriesFail: v.QueriesFail,
			Text: v.Cause + "; " + v.Effect + "; " + v.Measured,
		}
		if err != nil || !sleep(ctx, history.ClaimDelay) {
			continue
		}
		s.model.log("doctor has said: %s", claim.Text)
		if err := s.calls.Judge(claim); err != nil {
			s.model.locked(func() { s.model.violate(RuleHeadline, err.Error(), nil) })
		}
	}
}

// RuleUnindexed is the invariant only-unknown-segments-are-reported.
const RuleUnindexed Rule = "doctor misses only segments that the cluster was never told of"

// judgeUnindexed watches the reports of segments that the index lacks. A writer causes a true one if it gives up on
// many segments, because their uploads or their dead letters seem to fail.
func (s *simulation) judgeUnindexed(ctx context.Context) {
	for sleep(ctx, 10*time.Second) {
		state, _ := s.live.Load().state(ctx) // A cluster that does not respond reports nothing.
		for _, node := range state.GetNodes() {
			for _, report := range node.GetReport().GetUnindexedSegments() {
				s.model.log("node %s reports unindexed segments: %v", node.GetNodeId(), report)
				s.model.locked(func() {
					// A report is out of date until its node has reviewed it, or for as long as the node is cut off.
					o := s.model.objects[report.GetExample()]
					if node.GetAlive() && !o.owed.IsZero() && time.Since(o.owed) > recoveryTime {
						s.model.violate(RuleUnindexed, fmt.Sprintf("%v, but the cluster has known that segment", report), nil)
					}
				})
			}
		}
	}
}

// stallJobs makes all jobs fail while segments arrive. The manual promises a warning a minute after the first failure,
// which takes a job and a lease. The same time is allowed once more, for a change of leader.
func (s *simulation) stallJobs() {
	s.trouble.Store(&trouble{})
	defer s.trouble.Store(nil)
	s.model.log("all jobs fail")
	rules := s.scale.compaction
	err := await(s.life, 2*(time.Minute+rules.Compaction.Levels[0].AgeMax+3*rules.Lease), func() error {
		found, err := s.live.Load().warnings(s.life)
		if slices.ContainsFunc(found, func(f *nodev1.Finding) bool { return f.Code == "compaction-stalled" }) {
			return nil
		}
		return errors.Join(err, fmt.Errorf("no job succeeds, but doctor finds only %v", found))
	})
	if errors.Is(err, errStuck) {
		s.model.locked(func() { s.model.violate(RuleCommand, err.Error(), nil) })
	}
}

// silent returns an error if doctor warns of something that is not so.
func (s *simulation) silent() error {
	found, err := s.live.Load().warnings(s.life)
	for _, f := range found {
		switch f.Code {
		case "adds-stopped": // The writers have stopped.
		case "segments-not-indexed": // judgeUnindexed checks that the writers have given up on these segments.
		case "dead-letters-rejected":
			if s.rejectedOnlyLost() {
				break
			}
			fallthrough
		default:
			return &unmet{rule: RuleCommand, detail: fmt.Sprintf("all faults are healed, but doctor finds %v", f)}
		}
	}
	return err
}

// rejectedOnlyLost reports whether there are rejected dead letters, and the bucket has lost the object of each.
func (s *simulation) rejectedOnlyLost() (lost bool) {
	const prefix = "dlq-rejected/"
	for entry, err := range s.objects.List(s.life, objects.ListOptions{Prefix: prefix}) {
		at, _ := blockobject.ParseDeadLetter(blockobject.DeadLetterPrefix + strings.TrimPrefix(entry.Name, prefix))
		s.model.locked(func() {
			segment := s.model.objects[blockobject.Of("", at.Shard, 0, at.ID).Name()]
			lost = err == nil && segment != nil && segment.lost
		})
		if !lost {
			return false
		}
	}
	return lost
}
