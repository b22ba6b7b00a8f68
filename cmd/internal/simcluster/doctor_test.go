package simcluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"

	"github.com/skerrydb/skerry/internal/harness/testworker/release"
)

// wantWarning checks doctor's first warning, or that it has none, apart from the given codes.
func (s *mirrorScene) wantWarning(code, text string, apart ...string) {
	s.t.Helper()
	found, err := s.skerry.warnings(s.life)
	s.must(err)
	found = slices.DeleteFunc(found, func(f *nodev1.Finding) bool { return slices.Contains(apart, f.GetCode()) })
	if first := append(found, nil)[0]; first.GetCode() != code || !strings.Contains(first.GetCause(), text) {
		s.t.Errorf("doctor finds %v, want %q with %q", found, code, text)
	}
}

// lostJobs is the finding about jobs that fail. It comes before a stall, and lasts for six minutes after the repair.
const lostJobs = "workers-crashing"

// This tests the invariant stalls-are-reported, with the times of the manual.
func TestDoctorJudgesByResults(t *testing.T) {
	playServices(t, func(s *mirrorScene) {
		for kind, limit := range map[trouble]time.Duration{{}: time.Minute, {hangs: true}: 5 * time.Minute} {
			s.ofServices(0, "kept")
			s.trouble.Store(&kind)
			s.work(limit)
			s.wantWarning("", "", lostJobs)
			s.work(75 * time.Second)
			s.wantWarning("compaction-stalled", "the oldest is ", lostJobs)
			s.trouble.Store(nil)
			s.work(4 * time.Minute)
			s.wantWarning("", "", lostJobs)
			s.work(7 * time.Minute)
			s.wantWarning("", "")
		}
	})
}

// A worker with the wrong bucket reports each job as done, without a result. Between two attempts there is no job.
func TestDoctorSeesEmptyResults(t *testing.T) {
	playServices(t, func(s *mirrorScene) {
		s.ofServices(0, "kept")
		s.trouble.Store(&trouble{blind: true})
		s.work(5 * time.Minute)
		s.wantWarning("compaction-stalled", "the oldest is block")
	})
}

func TestDoctorMissesWorkers(t *testing.T) {
	playServices(t, func(s *mirrorScene) {
		s.ofServices(3, "deleted")
		s.ofServices(3, "deleted", "kept")
		s.drop("deleted")
		time.Sleep(14 * time.Minute)
		s.wantWarning("", "")
		time.Sleep(5 * time.Minute)
		if found, _ := s.skerry.warnings(s.life); len(found) != 2 || found[1].Subject != "deletion of objects" {
			s.t.Errorf("doctor finds %v", found)
		}
		s.workAs(release.V24Footers, 8*time.Minute) // This worker copies the service.
		s.wantWarning("deletion-stalled", "blocks have not been rewritten")
	})
}

// One queue's successes hide no failures of another, and one command retries the failed blocks after the repair.
func TestDoctorJudgesEachQueue(t *testing.T) {
	playServices(t, func(s *mirrorScene) {
		other := s.model.tenants[0]
		s.trouble.Store(&trouble{blind: true, only: s.owner.name})
		failing := s.put(s.skerry, s.write(1, s.profiles(s.owner)))
		for range 10 {
			s.put(s.skerry, s.write(1, s.profiles(other)))
			s.work(30 * time.Second)
		}
		found, err := s.skerry.warnings(s.life)
		if s.must(err); len(found) != 1 || found[0].Code != "compaction-stalled" || !strings.Contains(found[0].Consequence, s.owner.name) {
			s.t.Fatalf("doctor finds %v", found)
		}
		s.trouble.Store(nil)
		s.work(time.Minute)
		if s.lookUp(s.skerry, failing) == nil {
			s.t.Fatal("the block did not wait out its backoff")
		}
		_, err = ask(s.life, s.skerry.admin.ControlCompaction,
			&adminv1.ControlCompactionRequest{Action: nodev1.ControlCompactionRequest_ACTION_RETRY_ALL})
		s.must(err)
		s.work(time.Minute)
		if s.lookUp(s.skerry, failing) != nil {
			s.t.Error("the block was not retried")
		}
		s.wantWarning("", "")
	})
}

func TestDoctorNamesTheBlockOfAFailingRewrite(t *testing.T) {
	playServices(t, func(s *mirrorScene) {
		block := s.ofServices(3, "deleted", "kept")
		s.trouble.Store(&trouble{})
		s.drop("deleted")
		s.work(4 * time.Minute)
		s.wantWarning("deletion-stalled", objectOf(block), lostJobs)
		s.trouble.Store(nil)
		s.work(4 * time.Minute)
		s.wantWarning("", "", lostJobs)
		s.work(7 * time.Minute)
		s.wantWarning("", "")
	})
}

// Writers that never reach a router make no call fail.
func TestDoctorSeesAddsByDeadLetters(t *testing.T) {
	playServices(t, func(s *mirrorScene) {
		s.ofServices(3, "kept")
		ctx, cancel := context.WithCancel(s.life)
		var working sync.WaitGroup
		defer working.Wait()
		defer cancel()
		w := &worker{simulation: s.simulation, version: release.V25, jobs: map[string]*job{}}
		working.Go(func() { w.run(ctx) })
		for range 10 {
			s.letter(s.profiles(s.owner))
			time.Sleep(10 * time.Second) // the writers' pace, in simulated time
		}
		s.wantWarning("adds-by-dead-letters", "new blocks arrived as dead letters")
		s.must(await(s.life, 2*time.Minute, func() error {
			found, err := s.skerry.warnings(s.life)
			if len(found) > 0 {
				return fmt.Errorf("doctor finds %v", found)
			}
			return err
		}))
	})
}
