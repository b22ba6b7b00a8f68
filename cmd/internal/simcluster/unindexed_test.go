package simcluster

import (
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/cmd/internal/repair"
	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// checkTime is the age at which a segment is judged, and the longest pause of the simulated nodes' check after that.
const checkTime = 2*time.Minute + 8*time.Minute

const notIndexed = "segments-not-indexed"

// orphan writes segments, one each second, and tells nobody of them.
func (s *mirrorScene) orphan(segments int) (data []*datum) {
	for range segments {
		data = append(data, s.profiles(s.owner)...)
		s.write(0, data[len(data)-1:])
	}
	return data
}

// playOwner starts a scene once the cluster has claimed its bucket.
func playOwner(t *testing.T, script func(*mirrorScene)) {
	playHistory(t, func(s *mirrorScene) {
		time.Sleep(recoveryTime)
		script(s)
	})
}

// This tests the invariant missing-segments-are-reported, and the ways to end the finding.
func TestMissingSegmentsAreReported(t *testing.T) {
	playOwner(t, func(s *mirrorScene) {
		began := time.Now()
		data := s.orphan(12)
		time.Sleep(checkTime)
		s.wantWarning(notIndexed, "the index lacks 12 segments since "+data[0].made.UTC().Format(time.RFC3339))
		s.wantCopies("after the check", 0, data...)
		s.changeLeaders(s.skerry)
		time.Sleep(time.Minute)
		s.wantWarning(notIndexed, "12 segments")

		scan := s.scan()
		scan.Since = began
		_, err := s.commands(s.skerry).Rebuild(s.life, scan, recovery.RebuildOptions{})
		s.must(err)
		s.wantFinding(s.skerry, notIndexed, false, "after the rebuild")
		s.wantCopies("after the rebuild", 1, data...)

		s.orphan(10)
		time.Sleep(checkTime)
		s.wantWarning(notIndexed, "10 segments")
		s.rebuildAll()
		s.wantFinding(s.skerry, notIndexed, false, "after a rebuild of everything")

		s.orphan(10)
		time.Sleep(checkTime)
		s.wantWarning(notIndexed, "10 segments")
		s.takeOver(s.skerry, &nodev1.OperateRequest{Afresh: true})
		s.wantFinding(s.skerry, notIndexed, false, "after the operator has given them up")
	})
}

// This tests the invariant retries-count-once. The bucket has stored uploads after their writer gave up. The retries go
// to another shard, where half of them are compacted.
func TestStalledBucketDoublesNothing(t *testing.T) {
	playOwner(t, func(s *mirrorScene) {
		var retries []*datum
		failed := s.orphan(24)
		for i, first := range failed {
			time.Sleep(time.Second)
			datasets := content{}
			s.model.locked(func() { retries = append(retries, first.again(time.Now(), true)) })
			datasets.add(retries[i])
			segment, err := s.upload(s.life, ulid.MustNewDefault(time.Now()), "", 2, 0, datasets, "a retry")
			s.must(err)
			if s.put(s.skerry, segment); i == len(failed)/2 {
				s.work(time.Minute)
			}
		}
		time.Sleep(checkTime)
		s.wantFinding(s.skerry, notIndexed, false, "after the stall")
		if report := s.rebuildAll(); report.Verdicts[rebuild.Repeated] != uint64(len(failed)) {
			t.Errorf("the rebuild finds %v", report.Verdicts)
		}
		s.wantCopies("the failed attempts", 0, failed...)
		s.wantCopies("the retries", 1, retries...)
	})
}

func TestDeletedAndExpiredProfilesAreNotMissing(t *testing.T) {
	playOwner(t, func(s *mirrorScene) {
		s.put(s.skerry, s.write(0, s.profiles(s.owner)))
		for when, remove := range map[string]func(){
			"after the service's deletion": func() { s.drop("service-0") },
			"after the tenant's deletion":  func() { s.must(s.deleteWhole(s.skerry, s.owner)) },
		} {
			s.orphan(10)
			time.Sleep(checkTime)
			s.wantFinding(s.skerry, notIndexed, true, "before it")
			remove()
			time.Sleep(checkTime)
			s.wantFinding(s.skerry, notIndexed, false, when)
		}
		s.model.locked(func() { s.owner.period = 30 * day })
		for range 10 {
			datasets := content{}
			datasets.add(s.aged(365 * day)[0])
			_, err := s.upload(s.life, ulid.MustNewDefault(time.Now()), "", 1, 0, datasets, "expired")
			s.must(err)
		}
		time.Sleep(checkTime)
		s.wantFinding(s.skerry, notIndexed, false, "with expired profiles")
	})
}

func TestFailingSegmentCheckIsReported(t *testing.T) {
	playOwner(t, func(s *mirrorScene) {
		_, allow := s.disturb(bucketFault{unlisted: blockobject.SegmentPrefix})
		time.Sleep(checkTime)
		s.wantFinding(s.skerry, "segments-unchecked", false, "at first")
		time.Sleep(checkTime)
		s.wantFinding(s.skerry, "segments-unchecked", true, "while listings keep failing")
		allow()
		time.Sleep(3 * time.Minute)
		s.wantFinding(s.skerry, "segments-unchecked", false, "after the repair")
	})
}

// This tests the invariant only-unknown-segments-are-reported. The random runs test it too.
func TestKnownSegmentsAreNotReported(t *testing.T) {
	playOwner(t, func(s *mirrorScene) {
		quiet := func(when string) {
			t.Helper()
			for range checkTime / time.Minute {
				time.Sleep(time.Minute - recoveryTime)
				s.wantFinding(s.skerry, notIndexed, false, when)
			}
		}
		add := func(t *tenant) {
			for range 12 {
				s.put(s.skerry, s.write(0, s.profiles(t)))
			}
		}
		s.model.bucket.keeps.Store(true) // The objects outlive their tombstones.
		add(s.owner)
		gone := s.model.tenants[steadyTenants+1]
		add(gone)
		s.must(s.deleteWhole(s.skerry, gone))
		s.work(5 * time.Minute)
		s.orphan(4)
		for range 12 {
			s.model.bucket.withhold(s.letter(s.profiles(s.owner)), errBucket)
		}
		quiet("after compaction, a deletion, a writer's crash, and with waiting letters")

		m, err := clusterv1.NewMap(s.layout(s.skerry))
		s.must(err)
		stream := m.Lookup(clusterv1.BlockPoint("", 1))
		move := &nodev1.MoveAction{RangeId: stream.GetRangeId(), GroupId: 5 - stream.GetGroupId()} // The data groups are 2 and 3.
		_, err = s.skerry.operate(s.life, &nodev1.OperateRequest{Action: &nodev1.OperateRequest_Move{Move: move}})
		s.must(err)
		quiet("during and after a move")
	})
}

func TestRemovedSegmentsAreNotReported(t *testing.T) {
	playOwner(t, func(s *mirrorScene) {
		var names []string
		for range 12 {
			segment := s.write(0, s.profiles(s.owner))
			s.put(s.skerry, segment)
			names = append(names, objectOf(segment))
		}
		_, err := s.remove(s.skerry, repair.RemoveOptions{}, names...)
		s.must(err)
		time.Sleep(checkTime)
		s.wantFinding(s.skerry, notIndexed, false, "after the removal")
	})
}

// A restored index has never heard of the segments that were added and compacted after its backup.
func TestRestoreReportsNoSegments(t *testing.T) {
	playOwner(t, func(s *mirrorScene) {
		b := s.saved(s.skerry)
		s.model.bucket.keeps.Store(true)
		for range 12 {
			s.put(s.skerry, s.write(0, s.profiles(s.owner)))
		}
		s.work(5 * time.Minute)
		s.must(s.loseAndRestore(b))
		time.Sleep(checkTime)
		s.wantFinding(s.skerry, notIndexed, false, "after the restore")
		s.orphan(10)
		time.Sleep(checkTime)
		s.wantFinding(s.skerry, notIndexed, true, "after new segments have gone elsewhere")
	})
}

func TestCompactionLagShowsFailedJobs(t *testing.T) {
	playOwner(t, func(s *mirrorScene) {
		s.put(s.skerry, s.write(0, s.profiles(s.owner)))
		s.trouble.Store(&trouble{blind: true})
		s.work(3 * time.Minute)
		response, err := ask(s.life, s.skerry.admin.GetActivity, &nodev1.ActivityRequest{})
		s.must(err)
		var lag time.Duration
		for _, node := range response.GetNodes() {
			lag = max(lag, time.Duration(node.GetActivity().GetCompactionLag()))
		}
		if lag < 2*time.Minute {
			t.Errorf("the segment has failed for three minutes, but the lag is %v", lag)
		}
	})
}
