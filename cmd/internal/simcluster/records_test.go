package simcluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/cmd/internal/repair"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
)

// reviewTime covers a node's next listing of the records, even of one that was only just written.
const reviewTime = 150 * time.Second

// recordIDs returns the ids of the valid records of one kind that apply.
func (s scene) recordIDs(kind string) (ids []string) {
	all, err := backup.ReadRecords(s.life, s.objects)
	s.must(err)
	for id, record := range all {
		if strings.HasPrefix(id, kind) && record.LeftOut == "" && record.Damage == nil {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

func (s scene) wantRecords(when, kind string, want int) []string {
	s.t.Helper()
	ids := s.recordIDs(kind)
	if len(ids) != want {
		s.t.Fatalf("%s: the bucket has the records %v, want %d", when, ids, want)
	}
	return ids
}

func (s *mirrorScene) deleteWhole(c *cluster, t *tenant) error {
	time.Sleep(time.Second)
	_, err := ask(s.life, c.tenants.DeleteTenant, &metastorev1.DeleteTenantRequest{TenantId: t.name})
	return err
}

// repeatRestore runs init -restore -take-over on the scene's nodes.
func (s *mirrorScene) repeatRestore(b backup.Backup, takeOver recovery.TakeOver) error {
	takeOver.Bucket = s.objects
	_, err := s.commands(s.skerry).RestoreCluster(s.life, recovery.RestoreOptions{Nodes: s.skerry.addresses(), Restore: b.Name(), TakeOver: takeOver})
	return err
}

// startAnew loses all nodes, and creates an empty cluster that owns the bucket.
func (s *mirrorScene) startAnew() {
	s.createAnew()
	s.takeOver(s.skerry, &nodev1.OperateRequest{})
}

func (s *mirrorScene) createAnew() {
	s.must(s.skerry.uninstall())
	c, err := s.newCluster(1)
	s.must(err, c.bootstrap(s.plan))
	time.Sleep(minAge)
	s.skerry = c
	s.live.Store(c)
}

func (s *mirrorScene) rebuildAll() *recovery.ScanReport {
	s.t.Helper()
	report, err := s.commands(s.skerry).Rebuild(s.life, s.scan(), recovery.RebuildOptions{})
	s.must(err)
	return report
}

func leavingOut(ids ...string) recovery.TakeOver {
	return recovery.TakeOver{Decisions: recovery.Decisions{LeaveOut: ids}}
}

// Invariant deletions-outlive-the-cluster. No worker runs before the loss, so all objects are still there.
func TestDeletionsOutliveTheCluster(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		gone, third := s.model.tenants[3], s.model.tenants[4]
		old, whole, removed, unsaved := s.aged(fiveDays), s.profiles(gone), s.profiles(third), s.profiles(gone)
		s.put(s.skerry, s.write(3, old))
		s.put(s.skerry, s.write(3, whole))
		s.write(2, removed) // This source of the removed block still awaits its deletion.
		block := s.put(s.skerry, s.write(3, removed))
		b := s.saved(s.skerry)
		lettered := s.profiles(gone)
		late := s.write(0, lettered)
		unknown := s.put(s.skerry, s.write(3, unsaved))
		_, err := s.deleteService(&adminv1.DeleteServiceRequest{})
		s.must(err, s.deleteWhole(s.skerry, gone))
		_, err = s.remove(s.skerry, repair.RemoveOptions{}, objectOf(block))
		s.must(err)
		later := s.profiles(s.owner, gone)
		s.put(s.skerry, s.write(0, later))
		check := func(when string) {
			s.wantCopies(when, 0, old[0], whole[0], removed[0], unsaved[0], lettered[0])
			s.wantCopies(when, 1, old[1], later[0], later[1])
		}
		s.must(s.loseAndRestore(b))
		check("after a restore")
		s.startAnew()
		// Neither a late segment of the deleted tenant, nor a copy of the bucket with new times, ends a record.
		s.put(s.skerry, late)
		content, err := s.objects.Get(s.life, objectOf(block), 1<<20)
		s.must(err, s.objects.Put(s.life, objectOf(block), content))
		time.Sleep(reviewTime)
		if report := s.rebuildAll(); len(report.Deletions) != 2 {
			s.t.Errorf("the rebuild reports the deletions %v", report.Deletions)
		}
		check("after a rebuild")
		if s.work(4 * time.Minute); s.model.bucket.has(objectOf(unknown)) {
			s.t.Error("an object of the deleted tenant stays in the bucket")
		}
		s.wantRecords("in the end", "deletion", 2)
	})
}

// An object of a deleted tenant that is written after the rebuild's listing gets no tombstone. Doctor says so, and its advice helps.
func TestLateObjectOfDeletedTenantIsReported(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		data := s.profiles(s.owner)
		s.put(s.skerry, s.write(3, data))
		s.takeOver(s.skerry, &nodev1.OperateRequest{}) // Otherwise the cluster may not have claimed the bucket yet.
		s.must(s.delete(s.life, target{tenant: s.owner}))
		s.wantRecords("after the deletion", "deletion", 1)
		s.createAnew()
		s.rebuildAll()
		late := objectOf(s.write(3, s.aged(fiveDays)))
		s.takeOver(s.skerry, &nodev1.OperateRequest{})
		s.must(await(s.life, reviewTime, func() error {
			state, err := s.skerry.state(s.life)
			if err == nil && !finds(state, "bucket-not-indexed") {
				return errors.New("doctor does not report the object")
			}
			return err
		}))
		s.must(await(s.life, operationTimeout, func() error {
			s.must(s.rebuildIfAdvised())
			if s.work(time.Minute); s.model.bucket.has(late) {
				return errors.New("the object stays in the bucket")
			}
			return nil
		}))
		s.wantFinding(s.skerry, "bucket-not-indexed", false, "after the advised rebuild")
	})
}

func TestMistakenDeletionIsLeftOut(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		data := s.profiles(s.owner)
		s.put(s.skerry, s.write(3, data))
		before := s.saved(s.skerry)
		s.must(s.deleteWhole(s.skerry, s.owner))
		after, ids := s.saved(s.skerry), s.wantRecords("after the deletion", "deletion", 1)
		s.loseAll()
		s.wantError(s.repeatRestore(after, leavingOut(ids...)), "has already deleted")
		s.loseAll()
		s.wantError(s.repeatRestore(before, leavingOut("deletion-0")), "has no record")
		s.must(s.repeatRestore(before, leavingOut(ids...)), s.repeatRestore(before, leavingOut(ids...)))
		s.wantCopies("with -leave-out", 1, data...)

		if err := s.loseAndRestore(after); !errors.Is(err, recovery.ErrSkipped) || !strings.Contains(err.Error(), before.Name()) {
			s.t.Fatalf("the restore of the skipped backup returns %v", err)
		}
		s.must(s.repeatRestore(before, recovery.TakeOver{}))
		s.wantCopies("after another restore, without the flag", 1, data...)
	})
}

func TestDamagedRecordIsNotTakenAsEmpty(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		data := s.profiles(s.owner)
		s.put(s.skerry, s.write(3, data))
		b := s.saved(s.skerry)
		s.must(s.deleteWhole(s.skerry, s.owner))
		id := s.wantRecords("after the deletion", "deletion", 1)[0]
		good, err := s.objects.Get(s.life, backup.RecordName(id), 1<<20)
		s.must(err, s.objects.Put(s.life, backup.RecordName(id), []byte("{}")))
		time.Sleep(reviewTime)
		s.wantRecords("once the running cluster has seen the damage", "deletion", 1)
		s.loseAll()
		for _, content := range []string{"", "{}", "null", string(good[:40]), strings.Replace(string(good), `"until": 1`, `"until": 2`, 1)} {
			s.must(s.objects.Put(s.life, backup.RecordName(id), []byte(content)))
			s.wantError(s.repeatRestore(b, recovery.TakeOver{}), "is corrupt")
		}
		s.must(s.repeatRestore(b, leavingOut(id)))
		s.wantCopies("with -leave-out", 1, data...)
	})
}

// Invariant recorded-before-deleted. A deletion from before an upgrade lacks its record in the same way.
func TestObjectsWaitForTheRecord(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		block, other := s.put(s.skerry, s.write(3, s.profiles(s.owner))), s.put(s.skerry, s.write(3, s.profiles(s.model.tenants[3])))
		_, allow := s.disturb(bucketFault{denied: backup.RecordPrefix})
		s.wantError(s.deleteWhole(s.skerry, s.owner), "do not repeat the deletion")
		_, err := s.remove(s.skerry, repair.RemoveOptions{}, objectOf(other))
		s.wantError(err, "cannot be recorded")
		if s.work(4 * time.Minute); !s.model.bucket.has(objectOf(block)) || s.lookUp(s.skerry, other) == nil {
			s.t.Error("an object was deleted, or a block removed, without a record")
		}
		s.wantFinding(s.skerry, "deletion-not-recorded", true, "while writes are denied")
		allow()
		if s.work(time.Minute); s.model.bucket.has(objectOf(block)) {
			s.t.Error("the object stays although the record can be written")
		}
		s.wantFinding(s.skerry, "deletion-not-recorded", false, "afterwards")
		s.must(s.objects.Delete(s.life, backup.RecordName(s.wantRecords("afterwards", "deletion", 1)[0])))
		time.Sleep(reviewTime)
		s.wantRecords("after a lifecycle rule", "deletion", 1)
	})
}

// Invariant only-the-owner-records.
func TestCopyLeavesNoRecord(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		block := s.put(s.skerry, s.write(3, s.profiles(s.owner)))
		copied := s.restored(s.saved(s.skerry), recovery.TakeOver{})
		s.wantError(s.deleteWhole(copied, s.owner), "until its index has been reconciled")
		_, err := s.remove(copied, repair.RemoveOptions{}, objectOf(block))
		s.wantError(err, "until its index has been reconciled")
		_, err = s.commands(copied).FinishRestore(s.life)
		s.must(err)
		_, err = s.remove(copied, repair.RemoveOptions{}, objectOf(block))
		s.must(err, s.deleteWhole(copied, s.owner))
		time.Sleep(reviewTime)
		s.wantRecords("after deletions in a copy", "", 0)
	})
}

// Invariant only-operators-leave-deletions-out, for a trial that has deleted a tenant before the real index is imported.
func TestDeletionOfATrialDoesNotApply(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		data := s.profiles(s.owner)
		block := s.put(s.skerry, s.write(3, data))
		s.must(s.deleteWhole(s.skerry, s.owner))
		s.startAnew()
		time.Sleep(recoveryTime) // The node's next review is now most of a minute away.
		s.put(s.skerry, block)
		_, err := s.commands(s.skerry).Rebuild(s.life, s.scan(), recovery.RebuildOptions{})
		s.wantError(err, "has gone on without it, and lists "+objectOf(block))
		s.must(s.loseAndRestore(s.saved(s.skerry)))
		s.wantCopies("after a restore", 1, data...)
		time.Sleep(reviewTime)
		s.wantFinding(s.skerry, "deletion-not-applied", true, "after a restore")
		ids := s.wantRecords("before the operator has decided", "deletion", 1)
		_, err = s.commands(s.skerry).Rebuild(s.life, s.scan(), recovery.RebuildOptions{Decisions: recovery.Decisions{LeaveOut: ids}})
		s.must(err)
		time.Sleep(reviewTime)
		s.wantFinding(s.skerry, "deletion-not-applied", false, "with -leave-out")
		s.startAnew()
		if report := s.rebuildAll(); len(report.Warnings) != 1 {
			s.t.Errorf("the rebuild warns %q, want the deletion that was left out", report.Warnings)
		}
		s.wantCopies("after a rebuild from nothing", 1, data...)
	})
}

func TestRemovalEndsWhenTheBlockIsAddedAgain(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		added, returned := s.profiles(s.owner), s.profiles(s.owner)
		segment, block := s.put(s.skerry, s.write(0, added)), s.put(s.skerry, s.write(3, returned))
		content, err := s.objects.Get(s.life, objectOf(block), 1<<20)
		s.must(err, s.objects.Delete(s.life, objectOf(block)))
		_, err = s.remove(s.skerry, repair.RemoveOptions{}, objectOf(segment), objectOf(block))
		s.must(err)
		b := s.saved(s.skerry)
		s.put(s.skerry, segment)
		time.Sleep(reviewTime)
		s.wantRecords("after one block was added again", "removal", 1)
		s.must(s.objects.Put(s.life, objectOf(block), content), s.loseAndRestore(b))
		s.wantCopies("after the restore", 1, added[0], returned[0])
	})
}

// Invariant complete-means-complete. Two jobs had the same first source, and each result has the last copy of another.
func TestRestoreStaysOpenUntilTheOperatorDecides(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		shared, first, last := s.profiles(s.owner), s.profiles(s.owner), s.profiles(s.owner)
		lost := s.put(s.skerry, s.write(3, s.aged(fiveDays)))
		b := s.saved(s.skerry)
		s.write(3, shared, first)
		s.write(3, shared, last)
		s.must(s.objects.Delete(s.life, objectOf(lost)))
		s.wantError(s.loseAndRestore(b), "1 absent, 1 overlapping")
		for range 2 {
			s.wantError(s.repeatRestore(b, recovery.TakeOver{DropAbsent: true}), "found: 1 overlapping")
		}
		s.wantCopies("while the restore is open", 1, shared...)
		s.must(s.repeatRestore(b, recovery.TakeOver{Decisions: recovery.Decisions{Overlapping: rebuild.AddOverlapping}}))
		s.wantCopies("with -overlapping add", 1, first[0], last[0])
		s.wantCopies("with -overlapping add", 2, shared...)
	})
}

// The operator removes the larger of two overlapping blocks. The smaller one must not pass for its source.
func TestRemovalSparesAnOverlappingBlock(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		shared, own := s.profiles(s.owner), s.profiles(s.owner)
		s.put(s.skerry, s.write(2, shared))
		_, err := s.remove(s.skerry, repair.RemoveOptions{}, objectOf(s.put(s.skerry, s.write(3, shared, own))))
		s.must(err, s.loseAndRestore(s.saved(s.skerry)))
		s.wantCopies("after the restore", 1, shared...)
		s.wantCopies("after the restore", 0, own...)
	})
}

// Invariant deletions-outlive-the-cluster, for a restore without a catch-up. A deletion that the backup has is no obstacle.
func TestFinishSkipsNoDeletion(t *testing.T) {
	for _, whole := range []bool{true, false} {
		playServices(t, func(s *mirrorScene) {
			remove := func() {
				if s.ofServices(3, "service-0", "kept"); whole {
					s.must(s.deleteWhole(s.skerry, s.owner))
				} else {
					_, err := s.deleteService(&adminv1.DeleteServiceRequest{})
					s.must(err)
				}
				time.Sleep(time.Minute)
			}
			remove()
			before := s.saved(s.skerry)
			remove()
			_, err := s.commands(s.restored(s.saved(s.skerry), recovery.TakeOver{})).FinishRestore(s.life)
			s.must(err)
			outdated := s.restored(before, recovery.TakeOver{})
			_, err = s.commands(outdated).FinishRestore(s.life)
			s.wantError(err, "has not applied the deletion")
			s.wantFinding(outdated, "rebuild-needed", true, "after the refusal")
		})
	}
}

// An older release's restore without a catch-up has brought a deleted tenant back. A later scan asks before it deletes that data.
func TestScanDeletesNoServedData(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		data := s.profiles(s.owner)
		s.put(s.skerry, s.write(3, data))
		b := s.saved(s.skerry)
		s.must(s.deleteWhole(s.skerry, s.owner), s.skerry.uninstall())
		s.skerry = s.restored(b, recovery.TakeOver{})
		time.Sleep(recoveryTime)
		_, err := s.skerry.operate(s.life, backup.Advance(b.GetId(), clusterv1.Restoration_STATE_DONE))
		s.must(err)
		_, err = s.commands(s.skerry).Rebuild(s.life, s.scan(), recovery.RebuildOptions{})
		s.wantError(err, "-leave-out deletion-")
		s.wantCopies("after the rebuild", 1, data...)
	})
}

// A rebuild may list blocks for which an earlier backup has tombstones. A new cluster that only takes adds lists none.
func TestRebuildSkipsEarlierBackups(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		data := s.profiles(s.owner)
		s.put(s.skerry, s.write(3, data))
		earlier := s.saved(s.skerry)
		s.createAnew()
		s.takeOver(s.skerry, &nodev1.OperateRequest{Afresh: true})
		s.wantRecords("after a takeover without a rebuild", "restore", 0)
		s.rebuildAll()
		later := s.saved(s.skerry)
		s.wantError(s.loseAndRestore(earlier), "an index was rebuilt from the bucket after backup")
		s.must(s.loseAndRestore(later))
		s.wantCopies("after the restore of the later backup", 1, data...)
	})
}

// The bucket has 50,000 records, and takes 30 ms for each request. Most records are left out, because each deletion that
// a restore applies costs the test several Raft entries.
func TestManyRecordsInASlowBucket(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		const all, applied = 50_000, 100
		gone := s.profiles(s.model.tenants[3])
		s.put(s.skerry, s.write(3, gone))
		b := s.saved(s.skerry)
		contents := map[string][]byte{}
		for i := range all {
			deletion := &backup.Deletion{Tenant: fmt.Sprint("trial-", i), Until: uint64(time.Now().UnixMilli())}
			record := backup.Record{Cluster: b.Cluster(), Written: time.Now(), Deletion: deletion}
			if i >= applied {
				record.LeftOut = "a mistake"
			}
			content, err := json.Marshal(record)
			s.must(err)
			contents[backup.RecordName(record.ID())] = content
		}
		s.model.bucket.mu.Lock()
		for _, name := range slices.Sorted(maps.Keys(contents)) {
			s.must(s.model.bucket.put(name, contents[name], true))
		}
		s.model.bucket.mu.Unlock()
		_, end := s.disturb(bucketFault{slower: 30*time.Millisecond - bucketLatency})
		defer end()
		timed := func(what string, limit time.Duration, do func() error) {
			began := time.Now()
			s.must(do())
			s.t.Logf("%s takes %s", what, time.Since(began))
			if time.Since(began) > limit {
				s.t.Errorf("%s takes longer than %s", what, limit)
			}
		}
		s.wantFinding(s.skerry, "records-unreadable", false, "with many records")
		timed("a deletion", 2*time.Second, func() error { return s.deleteWhole(s.skerry, s.model.tenants[3]) })
		timed("doctor", time.Second, func() error {
			_, err := s.skerry.state(s.life)
			return err
		})
		timed("tenants deletions", time.Second, func() error {
			_, err := ask(s.life, s.skerry.admin.ListServiceDeletions, &adminv1.ListServiceDeletionsRequest{Tenant: s.owner.name})
			return err
		})
		timed("a restore", 5*time.Minute, func() error { return s.loseAndRestore(b) })
		s.wantCopies("after the restore", 0, gone[0])
		s.startAnew()
		timed("a rebuild", 2*time.Minute, func() error {
			if report := s.rebuildAll(); len(report.Deletions) != applied+1 {
				return fmt.Errorf("the rebuild has applied %d deletions", len(report.Deletions))
			}
			return nil
		})
		s.wantCopies("after the rebuild", 0, gone[0])
	})
}
