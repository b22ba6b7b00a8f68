package simcluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
)

// This tests the invariant expired-blocks-hold-up-nothing. No worker deletes the objects of the tombstones.
func TestCatchUpBesideExpiringBlocks(t *testing.T) {
	for _, c := range []struct{ bySize, assigned, rollback bool }{
		{assigned: true, rollback: true}, {assigned: true}, {rollback: true},
		{bySize: true, assigned: true, rollback: true}, {bySize: true, assigned: true}, {bySize: true, rollback: true},
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			playHistory(t, func(s *mirrorScene) {
				s.tenant = s.owner
				s.random = rand.New(rand.NewPCG(0, 0))
				_, err := s.addWithOrphan(s.life, s.tenant, 9*day)
				s.must(err)
				if c.bySize {
					s.cut(s.tenant)
				} else {
					s.must(s.expire(s.life))
				}
				s.must(s.purge(s.life, s.tenant))
				time.Sleep(3 * time.Minute)
				if c.assigned && s.poll(s.skerry) == 0 {
					t.Fatal("no job has the tombstones")
				}
				saved := s.saved(s.skerry)
				s.must(s.skerry.takeSnapshot())
				s.awaitLeaders(s.skerry)
				later := s.profiles(s.model.tenants[0])
				s.put(s.skerry, s.write(0, later))
				time.Sleep(markerTime)
				if c.rollback {
					s.must(s.skerry.rollBack())
					s.awaitLeaders(s.skerry)
					s.wantFinding(s.skerry, "rebuild-needed", true, "after the rollback")
				} else {
					s.skerry.lose(s.skerry.members()...)
					s.skerry = s.restored(saved, recovery.TakeOver{})
				}
				s.rebuildAll()
				s.wantFinding(s.skerry, "rebuild-needed", false, "after the catch-up")
				s.wantCopies("after the catch-up", 1, later...)
				s.must(await(s.life, time.Minute, func() error {
					if s.poll(s.skerry) == 0 {
						return errors.New("workers get no job")
					}
					return nil
				}))
			})
		})
	}
}
