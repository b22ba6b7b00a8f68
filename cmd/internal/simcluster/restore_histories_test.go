package simcluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/cmd/internal/recovery/recoverytest"
	"github.com/skerrydb/skerry/cmd/internal/repair"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
)

const fiveDays = 5 * 24 * time.Hour

// playHistory runs a script on a cluster that already has one recent block of another tenant.
func playHistory(t *testing.T, script func(*mirrorScene)) {
	slowtest.Skip(t)
	play(t, clusterv1.MaxFormat, func(base scene, c *cluster) {
		s := &mirrorScene{scene: base, skerry: c, owner: base.model.tenants[steadyTenants]}
		s.put(c, s.write(3, s.profiles(s.model.tenants[0])))
		script(s)
	})
}

// aged returns a profile of service-0 and one of service-1, with the given age.
func (s *mirrorScene) aged(age time.Duration) []*datum {
	data := s.profiles(s.owner, s.owner)
	data[1].service = "service-1"
	for _, d := range data {
		d.made = d.made.Add(-age)
	}
	return data
}

// copies counts the listed blocks that have a profile, and whose objects exist.
func (s *mirrorScene) copies(d *datum) (n int) {
	request := s.everything(d.tenant)
	request.StartTime = 1
	response, err := ask(s.life, s.skerry.query.QueryMetadata, request)
	s.must(err)
	for _, block := range response.GetBlocks() {
		if s.model.bucket.has(objectOf(block)) && slices.Contains(s.model.dataOf(block), d) {
			n++
		}
	}
	return n
}

func (s *mirrorScene) wantCopies(when string, want int, data ...*datum) {
	s.t.Helper()
	for _, d := range data {
		if got := s.copies(d); got != want {
			s.t.Errorf("%s: %s (%s) can be read %d times, want %d", when, d, d.service, got, want)
		}
	}
}

type loggedCatchUp struct {
	recoverytest.Log
	t *testing.T
}

func (l loggedCatchUp) CaughtUp(r *recovery.ScanReport) error {
	l.t.Logf("catch-up: %v, %d unproven: %s", r.Verdicts, r.Unproven, r.Restore)
	return nil
}

// loseAndRestore loses all nodes, and runs init -restore -take-over once.
func (s *mirrorScene) loseAndRestore(b backup.Backup) error {
	return s.loseAndRestoreWith(b, s.objects)
}

// loseAll replaces all nodes by one that waits with an empty disk.
func (s *mirrorScene) loseAll() {
	s.skerry.lose(append(s.skerry.members(), s.skerry.router)...)
	time.Sleep(reactionTime)
	c, err := s.newCluster(1)
	s.must(err)
	c.start()
	time.Sleep(5 * time.Second)
	s.skerry = c
	s.live.Store(c)
}

func (s *mirrorScene) loseAndRestoreWith(b backup.Backup, bucket objects.Bucket) error {
	s.loseAll()
	c := s.skerry
	commands := s.commands(c)
	commands.Progress = loggedCatchUp{func(string) {}, s.t}
	_, err := commands.RestoreCluster(s.life, recovery.RestoreOptions{Nodes: c.addresses(), Restore: b.Name(), TakeOver: recovery.TakeOver{Bucket: bucket}})
	return err
}

// A service's deletion rewrites blocks of any age, so the catch-up must cover all ages.
func TestRestoreHistoryOldBlockIsRewritten(t *testing.T) {
	for _, name := range []string{"young", "old", "old, and the backup knows the deletion"} {
		t.Run(name, func(t *testing.T) {
			playHistory(t, func(s *mirrorScene) {
				age := fiveDays
				if name == "young" {
					age = time.Hour
				}
				data := s.aged(age)
				block := s.put(s.skerry, s.write(3, data))
				b := s.saved(s.skerry)
				_, err := s.deleteService(&adminv1.DeleteServiceRequest{})
				if s.must(err); strings.Contains(name, "knows") {
					// The block has no rewrite job yet.
					b = s.saved(s.skerry)
				}
				if s.work(4 * time.Minute); s.model.bucket.has(objectOf(block)) || s.copies(data[1]) != 1 {
					s.t.Fatal("no scene: the block was not rewritten")
				}
				s.must(s.loseAndRestore(b))
				s.wantCopies("after the restore", 1, data[1])
			})
		})
	}
}

// An undo of retention adds old blocks after the backup. So do an import, a rebuild, and the retry of an old dead letter.
func TestRestoreHistoryRetentionIsUndone(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		data := s.aged(fiveDays)
		s.put(s.skerry, s.write(3, data))
		s.model.locked(func() { s.owner.period = time.Hour })
		for i := 0; s.copies(data[0]) > 0; i++ {
			approval := &raftlogv1.RetentionApproval{Tenant: s.owner.name, Period: int64(time.Hour), Until: time.Now().Add(-2 * time.Hour).UnixNano()}
			_, err := ask(s.life, s.skerry.admin.ApproveRetention, &adminv1.ApproveRetentionRequest{Approval: approval})
			if time.Sleep(15 * time.Second); i == 20 {
				s.t.Fatalf("no scene: the block does not expire: %v", err)
			}
		}
		b := s.saved(s.skerry)
		if s.must(s.undoFor(s.life, nil)); s.copies(data[0]) != 1 {
			s.t.Fatal("no scene: the undo has not brought the block back")
		}
		s.must(s.loseAndRestore(b))
		s.wantCopies("after the restore", 1, data...)
	})
}

// A job writes the result of its first tenant, and dies. A service is deleted. One source is then compacted alone, while the other
// still fails. The first result now has the only copy of the service, which is no proof that its job has completed.
func TestRestoreHistoryInterruptedJob(t *testing.T) {
	for _, name := range []string{"no deletion", "service deleted", "the backup knows the deletion"} {
		t.Run(name, func(t *testing.T) {
			playHistory(t, func(s *mirrorScene) {
				first, second := s.aged(0), s.profiles(s.owner, s.model.tenants[3])
				second[0].service = "service-1"
				compacted, stuck := s.put(s.skerry, s.write(0, first)), s.put(s.skerry, s.write(0, second))
				b := s.saved(s.skerry)
				s.write(1, first, second[:1]) // the result of the interrupted job
				if name != "no deletion" {
					_, err := s.deleteService(&adminv1.DeleteServiceRequest{})
					s.must(err)
				}
				if strings.Contains(name, "knows") {
					b = s.saved(s.skerry)
				}
				w := &worker{simulation: s.simulation, jobs: map[string]*job{}}
				ctx, cancel := context.WithCancel(s.life)
				for began := time.Now(); s.model.bucket.has(objectOf(compacted)) && time.Since(began) < 30*time.Minute; time.Sleep(pollInterval) {
					request := w.reports()
					response, err := ask(ctx, s.skerry.compaction.PollCompactionJobs, request)
					s.must(err)
					w.reported(request)
					response.CompactionJobs = slices.DeleteFunc(response.CompactionJobs, func(j *metastorev1.CompactionJob) bool {
						return slices.Contains(j.SourceBlocks, stuck.Id) // The worker dies of this segment.
					})
					w.follow(ctx, response, time.Now())
				}
				cancel()
				if w.running.Wait(); s.model.bucket.has(objectOf(compacted)) || s.copies(second[1]) != 1 {
					s.t.Fatal("no scene: the first segment was not compacted alone")
				}
				s.must(s.loseAndRestore(b))
				s.wantCopies("after the restore", 1, first[1], second[0], second[1])
			})
		})
	}
}

// The operator restores the older of two backups, and later tries the newer one.
func TestRestoreHistorySkippedBackup(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		other := s.model.tenants[3]
		data := s.profiles(s.owner, other)
		segments := []*metastorev1.BlockMeta{s.put(s.skerry, s.write(0, data))}
		older := s.saved(s.skerry)
		_, err := ask(s.life, s.skerry.tenants.DeleteTenant, &metastorev1.DeleteTenantRequest{TenantId: other.name})
		s.must(err)
		s.work(time.Minute)
		skipped := s.saved(s.skerry)
		s.must(s.loseAndRestore(older))
		for range 3 {
			segments = append(segments, s.put(s.skerry, s.write(0, s.profiles(s.owner))))
		}
		s.work(time.Minute)
		for _, segment := range segments { // Their tombstones become due before level 1 is compacted, as with a backlog.
			s.must(s.objects.Delete(s.life, objectOf(segment)))
		}
		s.wantCopies("after the first restore", 1, data[0])
		s.wantError(s.loseAndRestore(skipped), "was skipped")
		s.must(s.repeatRestore(older, recovery.TakeOver{}))
		s.wantCopies("after the second restore", 1, data[0])
	})
}

// A restore repeats a deletion with its original cutoff, so that the tenant keeps what it has sent since.
func TestRestoreHistoryTenantIsDeleted(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		deleted := s.profiles(s.owner)
		s.put(s.skerry, s.write(3, deleted))
		b := s.saved(s.skerry)
		s.must(s.deleteWhole(s.skerry, s.owner))
		later := s.profiles(s.owner)
		s.put(s.skerry, s.write(0, later))
		s.must(s.loseAndRestore(b))
		s.wantCopies("after the restore", 0, deleted...)
		s.wantCopies("after the restore", 1, later...)
	})
}

// hookedBucket calls a function before each read of a part of an object.
type hookedBucket struct {
	objects.Bucket
	before func()
}

func (b hookedBucket) GetRange(ctx context.Context, name string, offset, length int64) ([]byte, int64, error) {
	b.before()
	return b.Bucket.GetRange(ctx, name, offset, length)
}

// A deletion while the catch-up reads footers is refused. It would keep the tenant's result out of the index, so that the
// segment would stay beside the results of the other tenants.
func TestRestoreHistoryDeletionDuringCatchUp(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		other := s.model.tenants[3]
		data := s.profiles(s.owner, other)
		s.put(s.skerry, s.write(0, data))
		b := s.saved(s.skerry)
		s.work(time.Minute)
		var first sync.Once
		deleted := make(chan struct{})
		err := s.loseAndRestoreWith(b, hookedBucket{s.objects, func() {
			first.Do(func() {
				go func() {
					defer close(deleted)
					time.Sleep(5 * time.Second)
					_, err := ask(s.life, s.skerry.tenants.DeleteTenant, &metastorev1.DeleteTenantRequest{TenantId: other.name})
					s.wantError(err, "until its index has been reconciled")
				}()
			})
			<-deleted
		}})
		s.must(err)
		s.wantCopies("after the restore", 1, data...)
	})
}

// No restore is needed here. A job writes its result, but one source is removed before the report. The other source is compacted
// alone. A plain rebuild must not add the unused result, although only half of its profiles are indexed.
func TestRestoreHistoryRebuildAfterBlockRemove(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		kept, given := s.profiles(s.owner), s.profiles(s.owner)
		s.put(s.skerry, s.write(2, kept))
		removed := s.put(s.skerry, s.write(2, given))
		s.write(3, kept, given) // the result of the cancelled job
		list := &metastorev1.BlockList{Tenant: s.owner.name, Shard: removed.Shard, Blocks: []string{removed.Id}}
		_, err := repair.RemoveBlocks(s.life, s.commands(s.skerry), []*metastorev1.BlockList{list}, repair.RemoveOptions{DeleteObjects: true})
		s.must(err)
		s.work(4 * time.Minute)
		s.wantCopies("no scene: before the rebuild", 1, kept...)
		report, err := s.commands(s.skerry).Rebuild(s.life, s.scan(), recovery.RebuildOptions{})
		s.wantError(err, "1 overlapping")
		want := "add, which loses no profile and counts 1 twice; or with -overlapping skip, which doubles none and loses 1:"
		if got := report.Remedies[rebuild.Overlapping]; !strings.Contains(got, want) {
			s.t.Errorf("the remedy is %q, want %q in it", got, want)
		}
		s.wantCopies("after the rebuild", 1, kept...)
		s.wantCopies("after the rebuild", 0, given...)
	})
}

// A segment was added and compacted, and its writer has also left a dead letter. Then all disks are lost, without a backup.
func TestRestoreHistoryDeadLetterAfterRebuild(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		data := s.profiles(s.owner)
		segment := s.write(0, data)
		s.write(1, data)
		time.Sleep(recoveryTime) // The old cluster claims the bucket meanwhile.
		s.createAnew()
		name := blockobject.DeadLetterOf("", segment.Shard, 0, ulid.MustParse(segment.Id)).Name()
		letter, err := segment.MarshalVT()
		s.must(err, s.objects.Put(s.life, name, letter))
		s.rebuildAll()
		s.takeOver(s.skerry, &nodev1.OperateRequest{})
		if time.Sleep(time.Minute); s.model.bucket.has(name) {
			s.t.Fatal("no scene: the dead letter was not taken")
		}
		s.wantCopies("after the takeover", 1, data...)
	})
}

// An interrupted job's result has the last copy of a lost segment, and its other segment is needed for a second tenant.
// No choice of blocks has each profile once, so the operator decides.
func TestRestoreHistoryInterruptedJobAndLostSegment(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		b := s.saved(s.skerry)
		first, second := s.profiles(s.owner), s.profiles(s.owner, s.model.tenants[3])
		lost := objectOf(s.write(0, first))
		s.write(0, second)
		s.write(1, first, second[:1])
		s.model.touch(lost, "is lost", (*object).lose)
		s.model.bucket.spoil(lost, nil)
		s.loseAll()
		s.wantError(s.repeatRestore(b, recovery.TakeOver{}), "1 overlapping")
		s.wantCopies("while the restore is open", 1, second[0])
		s.must(s.repeatRestore(b, recovery.TakeOver{Decisions: s.decisions}))
		s.wantCopies("after the operator's decision", 1, first[0], second[1])
	})
}

// A writer has given a segment up, because the response to its upload was lost. One of its pushes was repeated with a new
// id, and the other was not. So the segment brings one profile and doubles another, and the operator decides.
func TestRestoreHistoryPartlyRepeatedSegment(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		earlier := s.profiles(s.owner) // Its segment is deleted already, so the result must stay.
		givenUp := s.profiles(s.owner, s.model.tenants[3])
		s.write(0, givenUp)
		later := s.profiles(s.owner)
		s.model.locked(func() { later = append(later, givenUp[0].again(time.Now(), true)) })
		s.write(0, later)
		s.put(s.skerry, s.write(1, earlier, later))
		b := s.saved(s.skerry)
		s.loseAll()
		s.wantError(s.repeatRestore(b, recovery.TakeOver{}), "1 overlapping")
		s.wantCopies("while the restore is open", 0, givenUp[1])
		s.must(s.repeatRestore(b, recovery.TakeOver{Decisions: s.decisions}))
		s.wantCopies("after the operator's decision", 1, earlier[0], givenUp[1], later[0])
	})
}

// Invariant skips-are-reversible. The segment has a dead letter and a push that was repeated. An operator skips overlapping
// blocks, and adds them after all if the segment has a profile of its own.
func TestRestoreHistorySkippedSegmentWithDeadLetter(t *testing.T) {
	for _, hasOwn := range []bool{true, false} {
		t.Run(fmt.Sprint("own profile: ", hasOwn), func(t *testing.T) {
			playHistory(t, func(s *mirrorScene) {
				b := s.saved(s.skerry)
				s.loseAll()
				earlier := s.profiles(s.owner)
				lettered := s.profiles(s.owner)
				if hasOwn {
					lettered = append(lettered, s.profiles(s.model.tenants[3])...)
				}
				s.letter(lettered)
				var retry *datum
				newID := !hasOwn // With the same id, a segment that has nothing else would not be overlapping.
				s.model.locked(func() { retry = lettered[0].again(time.Now(), newID) })
				s.write(1, earlier, []*datum{retry})
				skip := recovery.TakeOver{Decisions: recovery.Decisions{Overlapping: rebuild.SkipOverlapping}}
				s.wantError(s.repeatRestore(b, skip), "1 refused")
				s.must(s.repeatRestore(b, recovery.TakeOver{Decisions: s.decisions}))
				s.wantCopies("after the operator's decision", 1, append(lettered[1:], earlier[0], retry)...)
			})
		})
	}
}

// No query shows a segment that has only deleted data. If it stayed in the index, workers would get jobs without objects.
func TestRestoreHistoryDeletedSegmentIsGone(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		segment := s.put(s.skerry, s.write(0, s.profiles(s.owner)))
		s.put(s.skerry, s.write(0, s.profiles(s.model.tenants[3])))
		b := s.saved(s.skerry)
		s.must(s.deleteWhole(s.skerry, s.owner), s.objects.Delete(s.life, objectOf(segment)), s.loseAndRestore(b))
		if s.lookUp(s.skerry, segment) != nil {
			s.t.Error("the index lists the segment without its object")
		}
	})
}

// A rebuild must know every tombstone, or it brings expired blocks back. A large group has more than one list holds.
func TestRebuildSeesAllTombstones(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		data := s.aged(fiveDays)
		block := s.write(3, data)
		request := &adminv1.ImportTombstonesRequest{}
		for i := range 10_500 {
			request.Tombstones = append(request.Tombstones, &metastorev1.Tombstones{Shard: &metastorev1.ShardTombstone{
				Name: fmt.Sprintf("%05d", i), Tenant: s.owner.name, Shard: block.Shard,
				Timestamp: data[0].made.Truncate(partition).UnixNano() - int64(10_499-i)*int64(partition), Duration: int64(partition),
			}})
			if len(request.Tombstones) == 500 {
				_, err := ask(s.life, s.skerry.admin.ImportTombstones, request)
				s.must(err)
				request.Tombstones = nil
			}
		}
		time.Sleep(2 * minAge)
		s.rebuildAll()
		s.wantCopies("after the rebuild", 0, data...)
	})
}

// A segment repeats a push that an earlier result has, so only an interrupted job's result can bring its other profile.
// That result overlaps the job's second segment, which is needed for the first tenant. The operator decides, unless the
// backup shows that the index had the segment beside the earlier result.
func TestRestoreHistoryInterruptedJobAndRepeatedPush(t *testing.T) {
	for name, inBackup := range map[string]bool{"in the backup": true, "after the backup": false} {
		t.Run(name, func(t *testing.T) {
			playHistory(t, func(s *mirrorScene) {
				addSegment := func(data []*datum) {
					s.put(s.skerry, s.write(0, data))
					time.Sleep(time.Second) // The order of the objects' times decides which blocks the catch-up prefers.
				}
				b := s.saved(s.skerry)
				earlier := s.profiles(s.owner, s.owner)
				s.put(s.skerry, s.write(1, earlier))
				time.Sleep(time.Second)
				first := s.profiles(s.model.tenants[3])
				s.model.locked(func() { first = append(first, earlier[0].again(time.Now(), false)) })
				addSegment(first)
				second := s.profiles(s.model.tenants[3], s.owner)
				addSegment(second)
				newest := s.profiles(s.model.tenants[3])
				addSegment(newest)
				if inBackup {
					b = s.saved(s.skerry)
				}
				s.write(1, first[:1], second[:1], newest)
				s.loseAll()
				if !inBackup {
					s.wantError(s.repeatRestore(b, recovery.TakeOver{}), "1 overlapping")
					s.wantCopies("while the restore is open", 1, first[0], second[0], newest[0])
				}
				s.must(s.repeatRestore(b, recovery.TakeOver{Decisions: s.decisions}))
				s.wantCopies("after the restore", 1, earlier[1], first[0], second[1])
			})
		})
	}
}

// Invariant retries-keep-both. Two jobs each took one attempt of a push, and their sources are deleted.
func TestRestoreHistoryRetriedPush(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		b := s.saved(s.skerry)
		first, second := s.profiles(s.owner, s.owner), s.profiles(s.owner)
		s.model.locked(func() { second = append(second, first[1].again(time.Now(), false)) })
		s.put(s.skerry, s.write(3, first))
		later := s.put(s.skerry, s.write(3, second))
		s.model.locked(func() {
			if s.model.mayNeedDecision(s.model.objects[objectOf(later)], nil) {
				s.t.Error("the model would excuse a decision")
			}
		})
		s.must(s.loseAndRestore(b))
		s.wantCopies("after the restore", 1, slices.Concat(first, second)...)
	})
}
