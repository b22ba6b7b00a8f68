package simcluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/migrate/mirror"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/removed"
	"github.com/skerrydb/skerry/storage/objects"
)

// setPeriod gives the owner a retention period, and waits until the bucket's records have it.
func (s *mirrorScene) setPeriod(period time.Duration) {
	s.model.locked(func() { s.owner.period = period })
	time.Sleep(4 * s.scale.sweep)
}

// oldOrphan writes a block that was uploaded when its profiles were made.
func (s *mirrorScene) oldOrphan(level uint32, data ...*datum) *metastorev1.BlockMeta {
	block := s.write(level, data)
	s.model.bucket.backdate(objectOf(block), data[0].made)
	return block
}

func (s *mirrorScene) verdictOf(block *metastorev1.BlockMeta, options recovery.CheckOptions) rebuild.Verdict {
	report, err := s.commands(s.skerry).CheckObjects(s.life, s.scan(), options)
	if !errors.Is(err, recovery.ErrProblems) {
		s.must(err)
	}
	for _, f := range report.Findings {
		if f.Object == objectOf(block) {
			return f.Verdict
		}
	}
	return ""
}

// workUntil runs a worker until the owner's only deletion has a state.
func (s *mirrorScene) workUntil(state string) (d *nodev1.ServiceDeletion) {
	s.t.Helper()
	s.must(await(s.life, 30*time.Minute, func() error {
		s.work(20 * time.Second)
		response, err := s.receipts(s.life, s.owner)
		if err != nil {
			return err
		}
		if d = response.All()[0]; !strings.HasSuffix(d.State(), state) {
			return fmt.Errorf("the deletion is %v", d)
		}
		return nil
	}))
	return d
}

func (s *mirrorScene) wantInBucket(want bool, blocks ...*metastorev1.BlockMeta) {
	s.t.Helper()
	for i, block := range blocks {
		if s.model.bucket.has(objectOf(block)) != want {
			s.t.Errorf("block %d is in the bucket: %t, want %t", i, !want, want)
		}
	}
}

// Retention has removed nothing here, so only the record of its last pass shows what has expired.
func TestExpiredOrphansAreNeverServed(t *testing.T) {
	playOwner(t, func(s *mirrorScene) {
		s.setPeriod(7 * day)
		expired, recent, shared := s.aged(10*day), s.aged(2*day), s.aged(10*day)
		needed := s.profiles(s.model.tenants[0])[0]
		needed.made = shared[0].made
		orphan := s.oldOrphan(0, expired...)
		s.oldOrphan(0, recent...)
		s.oldOrphan(0, append(shared, needed)...)
		if got := s.verdictOf(orphan, recovery.CheckOptions{}); got != rebuild.Expired {
			t.Errorf("the orphan is %s", got)
		}
		s.rebuildAll()
		for _, when := range []string{"after the rebuild", "after compaction"} {
			s.wantCopies(when, 0, slices.Concat(expired, shared)...)
			s.wantCopies(when, 1, append(recent, needed)...)
			s.work(5 * time.Minute)
		}
		s.wantInBucket(true, orphan) // A rebuild deletes nothing that a longer period would keep.
		s.verdictOf(orphan, recovery.CheckOptions{DeleteLeftovers: true})
		s.work(5 * time.Minute)
		s.wantInBucket(false, orphan)
	})
}

// A backup omits the tombstones that an undo can withdraw, and an earlier one still lists their blocks.
func TestRestoreKeepsExpiredObjectsOnTheirWayOut(t *testing.T) {
	for _, c := range []struct{ listed, recorded bool }{{false, true}, {true, true}, {false, false}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			playOwner(t, func(s *mirrorScene) {
				s.tenant, s.random = s.owner, rand.New(rand.NewPCG(0, 0))
				old := s.model.sentBefore(s.owner, 9*day)
				s.must(s.addPast(s.life, s.owner, 1, old))
				saved := s.saved(s.skerry)
				s.must(s.expire(s.life))
				if !c.listed {
					saved = s.saved(s.skerry)
				}
				s.setPeriod(0) // A longer period is no undo.
				s.loseAll()
				copies := 0
				if !c.recorded { // Release 0.8.0 wrote no records.
					for _, entry := range s.model.bucket.list(objects.ListOptions{Prefix: removed.Prefix}) {
						s.model.bucket.spoil(entry.Name, nil)
					}
					copies = 1
					defer s.model.begin(&s.model.readds)()
				}
				s.must(s.loseAndRestore(saved))
				s.wantCopies("after the restore", copies, old...)
				time.Sleep(4 * s.scale.sweep)
				s.must(s.expiryRecorded())
				waiting, err := s.skerry.expired(s.life)
				if s.must(err); waiting[old[0].objects[0].name] != c.recorded {
					t.Errorf("these objects await their deletion: %v", waiting)
				}
				s.must(s.undoFor(s.life, nil))
				s.wantCopies("after an undo", 1, old...)
				s.startAnew()
				s.rebuildAll()
				s.wantCopies("after the loss of the undoing cluster", 1, old...)
			})
		})
	}
}

func TestRestoreKeepsWhatAwaitsAnApproval(t *testing.T) {
	playOwner(t, func(s *mirrorScene) {
		saved := s.saved(s.skerry)
		s.setPeriod(7 * day)
		imported := s.aged(10 * day)
		s.put(s.skerry, s.oldOrphan(3, imported...))
		time.Sleep(4 * s.scale.sweep)
		s.must(s.loseAndRestore(saved))
		s.wantCopies("after the restore", 1, imported...)
	})
}

func TestRebuildFromNothingIgnoresTheNewPeriod(t *testing.T) {
	playOwner(t, func(s *mirrorScene) {
		old := s.aged(10 * day)
		s.put(s.skerry, s.oldOrphan(3, old...))
		time.Sleep(4 * s.scale.sweep)
		s.must(s.skerry.uninstall())
		s.model.locked(func() { s.owner.period = 7 * day })
		s.startAnew()
		time.Sleep(4 * s.scale.sweep)
		s.rebuildAll()
		s.wantCopies("after the rebuild", 1, old...)
	})
}

// The successor finds nothing missing within its own period, and so takes its index for whole.
func TestPartialRebuildExpiresNothing(t *testing.T) {
	playOwner(t, func(s *mirrorScene) {
		old := s.aged(10 * day)
		s.put(s.skerry, s.oldOrphan(3, old...))
		time.Sleep(4 * s.scale.sweep)
		s.must(s.skerry.uninstall())
		s.model.locked(func() { s.owner.period = 7 * day })
		s.createAnew()
		recent := s.scan()
		recent.Since = time.Now().Add(-day)
		_, err := s.commands(s.skerry).Rebuild(s.life, recent, recovery.RebuildOptions{})
		s.must(err)
		s.takeOver(s.skerry, &nodev1.OperateRequest{})
		time.Sleep(10 * s.scale.sweep)
		if !slices.ContainsFunc(s.model.bucket.records(), func(r *removed.Record) bool { return !r.Inherited.IsZero() }) {
			t.Fatal("the successor has recorded no pass")
		}
		s.rebuildAll()
		s.wantCopies("after the rebuild", 1, old...)
	})
}

// This tests the invariant done-means-gone.
func TestDeletionTakesItsOrphans(t *testing.T) {
	playOwner(t, func(s *mirrorScene) {
		other := s.model.tenants[0]
		own := []*metastorev1.BlockMeta{s.write(1, s.profiles(s.owner)), s.write(0, s.profiles(s.owner))}
		compacted, missed := s.profiles(s.owner, other), s.profiles(s.owner, other)
		source, onlyCopy := s.write(0, compacted), s.write(0, missed)
		s.put(s.skerry, s.write(3, compacted[1:]))
		unrelated := s.write(1, s.profiles(other))
		time.Sleep(time.Second)
		s.must(s.delete(s.life, target{tenant: s.owner}))
		later := s.write(1, s.profiles(s.owner))

		remains := s.workUntil("but objects remain").Receipt.Remains
		if len(remains) != 1 || !strings.HasPrefix(remains[0], objectOf(onlyCopy)) {
			t.Errorf("the receipt names %q", remains)
		}
		s.wantInBucket(false, append(own, source)...)
		s.wantInBucket(true, onlyCopy, unrelated, later)

		s.must(s.followReceipt(s.life, &nodev1.Receipt{Remains: remains}))
		done := s.workUntil("done")
		s.wantInBucket(false, onlyCopy)
		s.wantCopies("in the end", 1, compacted[1], missed[1])

		s.must(s.loseAndRestore(s.saved(s.skerry)))
		if after := s.workUntil("done"); after.String() != done.String() {
			t.Errorf("a restore has changed the receipt from %v to %v", done, after)
		}
	})
}

// A failed job's result has a deleted service and one that stays. A corrupt object may have anything.
func TestDeletionOfAServiceChecksItsOrphans(t *testing.T) {
	playOwner(t, func(s *mirrorScene) {
		data := s.aged(time.Hour)
		s.put(s.skerry, s.write(3, data))
		failed, corrupt := s.write(2, data), s.write(1, s.aged(time.Hour))
		s.model.bucket.spoil(objectOf(corrupt), func([]byte) []byte { return []byte("no footer") })
		s.must(s.delete(s.life, target{tenant: s.owner, service: "service-0"}))
		remains := s.workUntil("but objects remain").Receipt.Remains
		if len(remains) != 1 || !strings.HasPrefix(remains[0], objectOf(corrupt)+" cannot be read") {
			t.Errorf("the receipt names %q", remains)
		}
		s.model.bucket.spoil(objectOf(corrupt), nil)
		s.workUntil("done")
		s.wantInBucket(false, failed)
		s.wantCopies("in the end", 1, data[1])
	})
}

// Pyroscope has rewritten a block without a service, and has not deleted the old object yet.
func TestMigrationRevivesNoDeletedService(t *testing.T) {
	playMirror(t, toSkerry, func(s *mirrorScene) {
		data := s.aged(time.Hour)
		old := s.write(3, data)
		s.put(s.stock, s.rewrite(old, "service-0"))
		s.copyAll()
		s.must(s.finish())
		time.Sleep(minAge)
		if got := s.verdictOf(old, recovery.CheckOptions{DeleteLeftovers: true}); got != rebuild.Abandoned {
			t.Errorf("the old block is %s", got)
		}
		for _, when := range []string{"after a rebuild", "after a rebuild from nothing"} {
			s.rebuildAll()
			s.wantCopies(when, 0, data[0])
			s.wantCopies(when, 1, data[1])
			s.wantCopies(when, 1, s.model.dataOf(s.first)...)
			s.createAnew()
		}
	})
}

func TestWayBackRevivesNoDeletedTenant(t *testing.T) {
	playMirror(t, toPyroscope, func(s *mirrorScene) {
		other := s.model.tenants[0]
		data := s.profiles(other, s.model.tenants[steadyTenants+1])
		s.put(s.skerry, s.write(0, data))
		s.must(s.deleteWhole(s.skerry, data[1].tenant))
		s.wantError(s.until((*mirror.Mirror).Follow, s.ends), "can neither hide nor delete")
		s.work(10 * time.Minute)
		s.copyAll()
		s.wantError(s.deleteWhole(s.skerry, other), "end the mirror first")
		if listed, err := ask(s.life, s.skerry.admin.ListServiceDeletions, &adminv1.ListServiceDeletionsRequest{Tenant: other.name}); len(listed.All()) > 0 {
			t.Errorf("the refused deletion has begun: %v, %v", listed, err)
		}
		s.must(s.finish())
	})
}
