package simcluster

import (
	"context"
	"testing"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
)

// compactFor adds a segment every 30 s while a worker runs, and returns the names of the segments.
func (s *mirrorScene) compactFor(d time.Duration) (segments []string) {
	ctx, cancel := context.WithTimeout(s.life, d)
	defer cancel()
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.work(d)
	}()
	for sleep(ctx, 30*time.Second) {
		segments = append(segments, objectOf(s.ofServices(0, "kept")))
	}
	<-done
	return segments
}

func TestUndeletedObjectsAreReportedAndReclaimed(t *testing.T) {
	playServices(t, func(s *mirrorScene) {
		const code = "objects-not-deleted"
		s.model.bucket.keeps.Store(true)
		segments := s.compactFor(5 * time.Minute)
		s.wantFinding(s.skerry, code, false, "after a few failed deletions")
		segments = append(segments, s.compactFor(12*time.Minute)...)
		s.wantFinding(s.skerry, code, true, "while no deletion works")
		s.changeLeaders(s.skerry)
		s.wantFinding(s.skerry, code, true, "under new leaders")

		s.model.bucket.keeps.Store(false)
		s.work(8 * time.Minute)
		report, err := s.commands(s.skerry).CheckObjects(s.life, recovery.Scan{Bucket: s.objects}, recovery.CheckOptions{DeleteLeftovers: true})
		if err != nil || report.Verdicts[rebuild.Superfluous] == 0 {
			s.t.Fatalf("-delete-leftovers: %v, %+v", err, report)
		}
		s.compactFor(28 * time.Minute)
		s.wantFinding(s.skerry, code, false, "after the repair")
		for _, name := range segments {
			if s.model.bucket.has(name) {
				s.t.Errorf("%s is not reclaimed", name)
			}
		}
	})
}

// segmentsBuried reports whether a tombstone covers a whole partition of segments.
func (s *mirrorScene) segmentsBuried() bool {
	time.Sleep(time.Minute)
	response, err := ask(s.life, s.skerry.admin.ListTombstones, &adminv1.ListTombstonesRequest{})
	s.must(err)
	for _, g := range response.GetGroups() {
		for _, held := range g.GetList().GetTombstones() {
			if shard := held.GetTombstone().GetShard(); shard != nil && shard.GetTenant() == "" {
				return true
			}
		}
	}
	return false
}

// This tests the invariant waiting-letters-keep-their-segments.
func TestWaitingLetterKeepsItsSegment(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		s.model.locked(func() {
			for _, t := range s.model.tenants {
				t.period = 14 * day
			}
		})
		data := s.aged(20 * day)
		letter := s.letter(data)
		s.model.bucket.withhold(letter, errBucket)
		s.compactSegment(s.put(s.skerry, s.write(0, s.aged(15*day))))
		if s.segmentsBuried() {
			s.t.Fatal("a tombstone covers the segment of the waiting letter")
		}
		s.model.bucket.withhold(letter, nil)
		s.work(8 * time.Minute)
		s.wantCopies("after the recovery", 1, data...)
		if !s.segmentsBuried() {
			s.t.Error("the shard's garbage is not collected after the recovery")
		}
	})
}

func TestObjectCheckSkipsExpiredBlocks(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		checked := map[string]bool{}
		for _, age := range []time.Duration{3 * time.Hour, 2 * time.Hour, 30 * time.Minute, 0} { // They share an index shard.
			checked[objectOf(s.put(s.skerry, s.write(3, s.aged(age))))] = age < time.Hour
		}
		s.model.locked(func() { s.owner.period = time.Hour })
		time.Sleep(walkTime / 2)
		b := s.model.bucket
		b.mu.Lock()
		defer b.mu.Unlock()
		for name, want := range checked {
			if i, _ := b.search(name); (b.files[i].looks > 0) != want {
				s.t.Errorf("%s got %d requests, want any: %t", name, b.files[i].looks, want)
			}
		}
	})
}
