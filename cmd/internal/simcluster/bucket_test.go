package simcluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/cmd/internal/repair"
	"github.com/skerrydb/skerry/internal/harness/testworker/release"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/router"
	"github.com/skerrydb/skerry/shardgroup/backup"
)

// Invariant full-buckets-can-be-freed.
func TestFullBucketIsFreed(t *testing.T) {
	t.Run("clear error", func(t *testing.T) { freeFullBucket(t, false) })
	t.Run("vague error", func(t *testing.T) { freeFullBucket(t, true) })
}

func freeFullBucket(t *testing.T, vague bool) {
	playHistory(t, func(s *mirrorScene) {
		s.model.bucket.vague.Store(vague)
		data := s.profiles(s.owner)
		first := s.put(s.skerry, s.write(3, data))
		b := s.saved(s.skerry)
		content, err := s.objects.Get(s.life, objectOf(first), 1<<20)
		s.must(err)
		s.model.bucket.full.Store(true)
		s.wantError(s.deleteWhole(s.skerry, s.owner), "do not repeat the deletion")
		s.wantFinding(s.skerry, "deletion-not-recorded", true, "in the full bucket")
		if s.work(4 * time.Minute); s.model.bucket.has(objectOf(first)) {
			s.t.Fatal("the deletion makes no room")
		}
		s.model.bucket.full.Store(false)
		// The cluster may still have to claim the bucket, confirm its first marker, and then try the record again.
		s.must(await(s.life, time.Minute, func() error {
			state, err := s.skerry.state(s.life)
			if finds(state, "deletion-not-recorded") {
				return fmt.Errorf("with room, the findings are %v", state.GetFindings())
			}
			return err
		}))
		s.must(s.objects.Put(s.life, objectOf(first), content), s.loseAndRestore(b)) // A worker may fail to delete an object.
		s.wantCopies("after a restore", 0, data...)
	})
}

func TestUnreadableObjectsStopNothing(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		saved := s.profiles(s.owner)
		s.put(s.skerry, s.write(3, saved))
		b := s.saved(s.skerry)
		var withheld []*datum
		var names []string
		for _, err := range readErrors {
			data := s.aged(fiveDays * time.Duration(1+len(names)))
			names = append(names, objectOf(s.write(3, data)))
			withheld = append(withheld, data...)
			s.model.bucket.withhold(names[len(names)-1], err)
		}
		later := s.profiles(s.owner)
		s.put(s.skerry, s.write(3, later))

		s.wantError(s.loseAndRestore(b), "problems found: 3 unreadable")
		s.wantFinding(s.skerry, "rebuild-needed", false, "after the restore")
		s.wantCopies("after the restore", 1, saved[0], later[0])
		time.Sleep(5 * time.Minute)
		s.wantFinding(s.skerry, "bucket-not-indexed", true, "while the index lacks the blocks")
		s.startAnew()
		report, err := s.commands(s.skerry).Rebuild(s.life, s.scan(), recovery.RebuildOptions{})
		s.wantError(err, "problems found: 3 unreadable")
		for i, name := range names {
			at := slices.IndexFunc(report.Findings, func(f rebuild.Finding) bool { return f.Object == name })
			if at < 0 || !strings.Contains(report.Findings[at].Detail, readErrors[i].Error()) {
				s.t.Errorf("the report lacks the reason %q: %v", readErrors[i], report.Findings)
			}
			s.model.bucket.withhold(name, nil)
		}
		s.wantCopies("after the rebuild", 1, saved[0], later[0])
		s.rebuildAll()
		s.wantCopies("once the objects can be read", 1, withheld...)
	})
}

func TestUnreadableRecordsAreFoundEarly(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		s.must(s.deleteWhole(s.skerry, s.owner))
		_, allow := s.disturb(bucketFault{unlisted: backup.RecordPrefix})
		time.Sleep(time.Minute)
		s.wantFinding(s.skerry, "records-unreadable", true, "without the right to list")
		allow()
		time.Sleep(recoveryTime)
		s.wantFinding(s.skerry, "records-unreadable", false, "with the right")
	})
}

// Invariant only-operators-leave-deletions-out.
func TestRebuildWithoutAdminAPIAppliesOrStops(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		data := s.profiles(s.owner)
		s.put(s.skerry, s.write(3, data))
		s.must(s.deleteWhole(s.skerry, s.owner))
		ids := s.wantRecords("after the deletion", "deletion", 1)
		s.createAnew()
		commands := s.commands(s.skerry)
		commands.Dial = func(address string) (*grpc.ClientConn, error) { return s.dial(address, withoutAdmin) }
		_, err := commands.Rebuild(s.life, s.scan(), recovery.RebuildOptions{})
		s.wantError(err, "add -leave-out "+ids[0])
		s.wantCopies("without the admin API", 0, data...)

		_, err = commands.Rebuild(s.life, s.scan(), recovery.RebuildOptions{Decisions: recovery.Decisions{LeaveOut: ids}})
		s.must(err)
		s.takeOver(s.skerry, &nodev1.OperateRequest{})
		time.Sleep(reviewTime)
		s.wantCopies("with -leave-out", 1, data...)
		s.wantRecords("after the takeover", "deletion", 1)
		s.wantFinding(s.skerry, "deletion-not-applied", true, "after the takeover")
	})
}

// Invariant advice-deletes-no-more.
func TestDeletionUntilKeepsLaterData(t *testing.T) {
	for _, service := range []string{"", "service-0"} {
		playHistory(t, func(s *mirrorScene) {
			c := s.skerry
			deleteUntil := func(cutoff time.Time) error {
				d := &raftlogv1.DeletedService{Tenant: s.owner.name, Service: service, Until: uint64(cutoff.UnixMilli())}
				_, err := s.commands(c).DeleteUntil(s.life, d)
				return err
			}
			first := s.profiles(s.owner)
			inside := time.Now()
			time.Sleep(5 * time.Second)
			second, third := s.profiles(s.owner), s.profiles(s.owner)
			s.put(c, s.write(3, first, second))
			s.put(c, s.write(0, third))
			cutoff := time.Now()
			later := s.profiles(s.owner)
			s.put(c, s.write(0, later))
			time.Sleep(recoveryTime)
			if s.poll(c) == 0 {
				s.t.Fatal("no job has both segments")
			}

			s.wantError(deleteUntil(time.Now().Add(time.Hour)), "must be in the past")
			s.wantError(deleteUntil(inside), "has data from before and after the cutoff")
			s.wantCopies("after the refusals", 1, first[0], second[0], third[0])
			s.must(deleteUntil(cutoff))
			s.wantPause("after the deletion", false)
			s.must(c.controlCompaction(s.life, nodev1.ControlCompactionRequest_ACTION_PAUSE), deleteUntil(cutoff))
			s.wantPause("after a deletion during an operator's pause", true)
			s.must(c.controlCompaction(s.life, nodev1.ControlCompactionRequest_ACTION_RESUME))
			s.workAs(release.V24Footers, 2*time.Minute)
			s.wantCopies("after the deletion", 0, first[0], second[0], third[0])
			s.wantCopies("after the deletion", 1, later...)
			s.wantRecords("after the deletion", "deletion", 1)
		})
	}
}

func TestCommandsSayIfNothingIsRecorded(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		block := s.write(3, s.profiles(s.owner))
		time.Sleep(recoveryTime)
		s.createAnew()
		s.put(s.skerry, block)
		removals, err := s.remove(s.skerry, repair.RemoveOptions{}, objectOf(block))
		s.must(err)
		service, err := s.deleteService(&adminv1.DeleteServiceRequest{Force: true})
		s.must(err)
		var trailer metadata.MD
		_, err = s.skerry.tenants.DeleteTenant(s.life, &metastorev1.DeleteTenantRequest{TenantId: s.owner.name}, grpc.Trailer(&trailer))
		s.must(err)
		for _, said := range []string{removals[0].Rebuild, service.GetUnrecorded(), fmt.Sprint(trailer[router.UnrecordedTrailer])} {
			if !strings.Contains(said, "owns the bucket") {
				s.t.Errorf("a command says %q", said)
			}
		}
		s.takeOver(s.skerry, &nodev1.OperateRequest{})
		time.Sleep(recoveryTime)
		s.wantRecords("after the takeover", "deletion", 2)
	})
}
