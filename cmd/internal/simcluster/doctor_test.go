package simcluster

import (
	"strings"
	"testing"
	"time"
)

// wantWarning checks doctor's first warning, or that it has none.
func (s *mirrorScene) wantWarning(code, text string) {
	s.t.Helper()
	found, err := s.skerry.warnings(s.life)
	s.must(err)
	if first := append(found, nil)[0]; first.GetCode() != code || !strings.Contains(first.GetCause(), text) {
		s.t.Errorf("doctor finds %v, want %q with %q", found, code, text)
	}
}

// This tests the invariant stalls-are-reported, with the times of the manual.
func TestDoctorJudgesByResults(t *testing.T) {
	playServices(t, func(s *mirrorScene) {
		for kind, limit := range map[trouble]time.Duration{{}: time.Minute, {hangs: true}: 5 * time.Minute} {
			s.ofServices(0, "kept")
			s.trouble.Store(&kind)
			s.work(false, limit)
			s.wantWarning("", "")
			s.work(false, 75*time.Second)
			s.wantWarning("compaction-stalled", "the oldest is ")
			s.trouble.Store(nil)
			s.work(false, 4*time.Minute)
			s.wantWarning("", "")
		}
	})
}

// A worker with the wrong bucket reports each job as done, without a result. Between two attempts there is no job.
func TestDoctorSeesEmptyResults(t *testing.T) {
	playServices(t, func(s *mirrorScene) {
		s.ofServices(0, "kept")
		s.trouble.Store(&trouble{blind: true})
		s.work(false, 5*time.Minute)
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
		s.work(true, 8*time.Minute) // This worker copies the service.
		s.wantWarning("deletion-stalled", "blocks have not been rewritten")
	})
}
