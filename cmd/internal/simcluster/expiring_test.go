package simcluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/repair"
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

// The tenant has enough partitions for a sweep and a deletion of several commands each.
func TestLargeTenantLeavesInPieces(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		s.tenant = s.owner
		s.random = rand.New(rand.NewPCG(0, 0))
		others := s.profiles(s.model.tenants[0])
		s.put(s.skerry, s.write(3, others))
		for i, remove := range []func() error{
			func() error { return s.expire(s.life) },
			func() error { return s.deleteWhole(s.skerry, s.model.tenants[3]) },
		} {
			owner := []*tenant{s.owner, s.model.tenants[3]}[i]
			var data []*datum
			for n := range 100 {
				sent := s.model.sentBefore(owner, 9*day+time.Duration(n/2)*partition)
				s.must(s.addPast(s.life, owner, uint32(1+n%2), sent))
				data = append(data, sent...)
			}
			s.wantCopies("at first", 1, data...)
			s.must(remove())
			s.wantCopies("after the removal", 0, data...)
		}
		s.wantCopies("in the end", 1, others...)
	})
}

// This tests the invariant removed-stays-removed. The objects of the removed blocks are still in the bucket.
func TestRestoreBringsOnlyUndoneRemovalsBack(t *testing.T) {
	for _, c := range []struct{ bySize, undone bool }{{}, {undone: true}, {bySize: true}, {bySize: true, undone: true}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			playHistory(t, func(s *mirrorScene) {
				s.tenant = s.owner
				s.random = rand.New(rand.NewPCG(0, 0))
				old, kept := s.model.sentBefore(s.owner, 9*day), s.model.sentBefore(s.owner, 0)
				s.must(s.addPast(s.life, s.owner, 1, old), s.addPast(s.life, s.owner, 1, kept))
				if c.bySize {
					s.cut(s.owner)
				} else {
					s.must(s.expire(s.life))
				}
				s.wantCopies("before the backup", 0, old...)
				saved := s.saved(s.skerry)
				copies := 0
				if c.undone {
					s.must(s.undoFor(s.life, nil))
					copies = 1
				}
				s.must(s.loseAndRestore(saved))
				s.wantCopies("after the restore", copies, old...)
				s.wantCopies("after the restore", 1, kept...)
				time.Sleep(2 * time.Minute)
				s.wantFinding(s.skerry, "retention-asks", false, "after the restore")
				s.rebuildAll()
				s.wantCopies("after a later rebuild", copies, old...)
				_, err := s.commands(s.skerry).CheckObjects(s.life, s.scan(), recovery.CheckOptions{})
				s.must(err)
				_, err = repair.UndoRetention(s.life, s.commands(s.skerry), repair.UndoOptions{
					Since: time.Now().Add(-time.Hour), Scan: func() (recovery.Scan, error) { return s.scan(), nil },
				})
				if s.must(err); !c.bySize { // The size limit may remove the block again at once.
					s.wantCopies("after an undo", 1, old...)
				}
			})
		})
	}
}
