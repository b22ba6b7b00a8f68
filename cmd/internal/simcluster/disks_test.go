package simcluster

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// markerTime covers the next marker, and the nodes' next read of it.
const markerTime = 25 * time.Second

// letter leaves a dead letter for a new segment, and returns the letter's name.
func (s *mirrorScene) letter(data []*datum) string {
	block := s.write(0, data)
	encoded, err := block.MarshalVT()
	name := blockobject.DeadLetterOf("", block.Shard, 0, ulid.MustParse(block.Id)).Name()
	s.must(err, s.objects.Put(s.life, name, encoded))
	return name
}

// compactSegment runs a worker until a result has replaced the segment in the index.
func (s *mirrorScene) compactSegment(segment *metastorev1.BlockMeta) {
	s.t.Helper()
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithTimeout(s.life, 10*time.Minute)
	defer cancel()
	running.Go(func() { (&worker{simulation: s.simulation, jobs: map[string]*job{}}).run(ctx) })
	list := &metastorev1.BlockList{Shard: segment.Shard, Blocks: []string{segment.Id}}
	for sleep(ctx, pollInterval) {
		response, err := ask(s.life, s.skerry.index.GetBlockMetadata, &metastorev1.GetBlockMetadataRequest{Blocks: list})
		s.must(err)
		if len(response.GetBlocks()) == 0 {
			return
		}
	}
	s.t.Fatalf("segment %s is not compacted", segment.Id)
}

// keepAdding adds a block every second, until the returned function is called.
func (s *mirrorScene) keepAdding() (stop func()) {
	ctx, cancel := context.WithCancel(s.life)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			block := s.write(3, s.profiles(s.model.tenants[1]))
			_, _ = ask(ctx, s.skerry.index.AddBlock, &metastorev1.AddBlockRequest{Block: block}) // The nodes may be starting.
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

func TestRollbackIsNoticedAndMended(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		c, gone := s.skerry, s.model.tenants[3]
		before, deleted := s.profiles(s.owner), s.profiles(gone)
		s.put(c, s.write(3, before))
		doomed := s.put(c, s.write(3, deleted))
		source := s.put(c, s.write(0, s.profiles(s.owner)))
		s.compactSegment(source) // The snapshot has a tombstone that is not due yet.
		s.must(c.takeSnapshot())
		s.awaitLeaders(c)
		after := s.profiles(s.owner)
		s.put(c, s.write(3, after))
		s.must(s.deleteWhole(c, gone))
		time.Sleep(markerTime)
		abandoned := s.saved(c)

		s.must(c.rollBack())
		lettered := s.profiles(s.owner)
		letter := s.letter(lettered)
		s.wantFinding(c, "rebuild-needed", true, "after the rollback")
		s.awaitLeaders(c)
		s.put(c, s.write(3, s.profiles(s.owner)))
		if s.work(4 * time.Minute); !s.model.bucket.has(letter) || !s.model.bucket.has(objectOf(source)) {
			s.t.Error("the outdated cluster has taken a dead letter, or had an object deleted")
		}
		_, err := s.commands(c).FinishRestore(s.life)
		s.wantError(err, "another copy of this cluster has used the bucket last")

		s.rebuildAll()
		s.work(4 * time.Minute)
		s.wantFinding(c, "rebuild-needed", false, "after the catch-up")
		s.wantCopies("after the catch-up", 1, before[0], after[0], lettered[0])
		s.wantCopies("after the catch-up", 0, deleted...)
		for _, object := range []string{objectOf(source), objectOf(doomed)} {
			if s.model.bucket.has(object) {
				s.t.Errorf("%s is not deleted after the catch-up", object)
			}
		}
		if err := s.loseAndRestore(abandoned); !errors.Is(err, recovery.ErrSkipped) {
			s.t.Errorf("the restore of a backup from after the snapshot returns %v", err)
		}
	})
}

// Invariant no-jobs-before-verification. An outage of the bucket keeps the nodes from reading the marker.
func TestRollbackGetsNoJobs(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		s.put(s.skerry, s.write(0, s.profiles(s.owner)))
		time.Sleep(markerTime)
		s.must(s.skerry.takeSnapshot())
		_, end := s.disturb(bucketFault{failed: 1})
		defer end()
		s.must(s.skerry.rollBack())
		s.awaitLeaders(s.skerry)
		if time.Sleep(time.Minute); s.poll(s.skerry) > 0 {
			s.t.Fatal("a worker gets a job although the cluster may have forgotten a deletion")
		}
		if time.Sleep(5 * time.Minute); s.poll(s.skerry) == 0 {
			s.t.Error("a long outage of the bucket stops compaction")
		}
	})
}

// The nodes start at once, but elect no leader for longer than they wait for the marker.
func TestWaitForTheMarkerStartsWithTheQuorum(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		s.put(s.skerry, s.write(0, s.profiles(s.owner)))
		time.Sleep(markerTime)
		s.must(s.skerry.takeSnapshot())
		_, end := s.disturb(bucketFault{failed: 1})
		defer end()
		s.must(s.skerry.rollBack())
		heal := s.network.Block(func(from, to string) bool { return from != to })
		time.Sleep(6 * time.Minute)
		heal()
		s.awaitLeaders(s.skerry)
		if time.Sleep(time.Minute); s.poll(s.skerry) > 0 {
			s.t.Error("a worker gets a job although the cluster may have forgotten a deletion")
		}
	})
}

// The second snapshot has no marker but that of the first catch-up, which is older than the catch-up's record.
func TestRollbackRightAfterACatchUp(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		for range 2 {
			s.must(s.skerry.takeSnapshot())
			s.awaitLeaders(s.skerry)
			after := s.profiles(s.owner)
			s.put(s.skerry, s.write(3, after))
			time.Sleep(markerTime)
			s.must(s.skerry.rollBack())
			s.awaitLeaders(s.skerry)
			s.wantFinding(s.skerry, "rebuild-needed", true, "after the rollback")
			s.rebuildAll()
			s.wantCopies("after the catch-up", 1, after...)
		}
	})
}

// Snapshots are often taken before an upgrade.
func TestRollbackToAnOlderFormat(t *testing.T) {
	slowtest.Skip(t)
	play(t, clusterv1.EleventhFormat, func(base scene, c *cluster) {
		s := &mirrorScene{scene: base, skerry: c, owner: base.model.tenants[steadyTenants]}
		s.put(c, s.write(3, s.profiles(s.owner)))
		s.must(c.takeSnapshot())
		s.awaitLeaders(c)
		s.must(s.finalize(s.life))
		after := s.profiles(s.owner)
		s.put(c, s.write(3, after))
		time.Sleep(markerTime)
		s.must(c.rollBack())
		s.awaitLeaders(c)
		s.wantFinding(c, "rebuild-needed", true, "in the older format")
		_, err := s.commands(c).Rebuild(s.life, s.scan(), recovery.RebuildOptions{})
		s.wantError(err, "cannot be reconciled yet")
		s.must(s.finalize(s.life))
		time.Sleep(recoveryTime)
		s.rebuildAll()
		s.wantCopies("after the catch-up", 1, after...)
	})
}

// Both copies start at the same time, with the same marker, and dead letters wait. Writers reach one of them after a while.
func TestCloneLeavesTheBucketAlone(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		time.Sleep(markerTime)
		lettered := s.profiles(s.owner)
		s.must(s.skerry.takeSnapshot())
		clone, err := s.skerry.startSnapshot()
		s.must(err)
		letter := s.letter(lettered)
		if time.Sleep(recoveryTime); !s.model.bucket.has(letter) {
			s.t.Error("a copy has taken the dead letter before any writer has used it")
		}
		defer s.keepAdding()()
		time.Sleep(time.Minute)
		s.wantCopies("in the copy with writers", 1, lettered...)
		s.wantFinding(s.skerry, "rebuild-needed", false, "in the copy with writers")
		s.wantFinding(clone, "rebuild-needed", true, "in the other copy")
		commands := s.commands(clone)
		commands.Dial = func(address string) (*grpc.ClientConn, error) {
			return dialFrom(clone.network.Host("operator"), address)
		}
		_, err = commands.Rebuild(s.life, s.scan(), recovery.RebuildOptions{})
		s.wantError(err, "another copy of this cluster has used the bucket in the last minute")
	})
}

// Some writers reach the old copy. Its rejections must last while the live copy is idle, and end when it takes its place.
func TestOutdatedCopyRejectsAdds(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		time.Sleep(markerTime)
		s.must(s.skerry.takeSnapshot())
		s.awaitLeaders(s.skerry)
		stop := s.keepAdding()
		time.Sleep(markerTime)
		old, err := s.skerry.startSnapshot()
		s.must(err)
		time.Sleep(time.Minute)
		stop()
		time.Sleep(2 * time.Minute)
		s.wantError(s.addBlock(old, "", 0), "a newer copy of this cluster uses the bucket")

		s.skerry.lose(append(s.skerry.members(), s.skerry.router)...)
		lettered := s.profiles(s.owner)
		letter := s.letter(lettered)
		if time.Sleep(2 * time.Minute); !s.model.bucket.has(letter) {
			s.t.Error("the outdated copy has taken a dead letter")
		}
		s.takeOver(old, &nodev1.OperateRequest{})
		time.Sleep(time.Minute)
		s.must(s.addBlock(old, "", 0))
		s.skerry = old
		s.wantCopies("after the takeover", 1, lettered...)
	})
}

// The clone gets a block after its upgrade, and so writes a marker. The live cluster must keep its way back.
func TestRehearsalForcesNoUpgrade(t *testing.T) {
	slowtest.Skip(t)
	play(t, clusterv1.EleventhFormat, func(base scene, c *cluster) {
		s := &mirrorScene{scene: base, skerry: c, owner: base.model.tenants[steadyTenants]}
		s.put(c, s.write(3, s.profiles(s.owner)))
		s.must(c.takeSnapshot())
		clone, err := c.startSnapshot()
		s.must(err)
		s.awaitLeaders(clone)
		s.live.Store(clone)
		s.must(s.finalize(s.life))
		s.live.Store(c)
		for range 3 {
			s.put(clone, s.write(3, s.profiles(s.owner)))
			time.Sleep(markerTime)
		}
		s.wantFinding(c, "rebuild-needed", true, "beside the clone")
		segment := s.put(c, s.write(0, s.profiles(s.owner)))
		s.must(clone.uninstall(), clone.conn.Close())
		time.Sleep(time.Minute)

		s.takeOver(c, &nodev1.OperateRequest{Afresh: true})
		s.must(c.whileDown(0, func(*machine) error { return nil }))
		s.awaitLeaders(c)
		time.Sleep(recoveryTime)
		s.wantFinding(c, "rebuild-needed", false, "after the takeover")
		s.compactSegment(segment)
		if format := s.layout(c).GetCluster().FormatOrFirst(); format != clusterv1.EleventhFormat {
			s.t.Errorf("the live cluster has format %d", format)
		}
	})
}

// Invariant own-markers-raise-no-alarm. More writes time out than the directory keeps markers.
func TestLateMarkersRaiseNoAlarm(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		defer s.keepAdding()()
		time.Sleep(markerTime)
		_, end := s.disturb(bucketFault{late: true})
		time.Sleep(5 * time.Minute)
		s.model.bucket.landLate()
		time.Sleep(markerTime)
		end()
		s.wantFinding(s.skerry, "rebuild-needed", false, "after the stall")
		time.Sleep(time.Minute)
		s.model.bucket.landLate()
		landed := time.Now()
		time.Sleep(time.Minute)
		s.wantFinding(s.skerry, "rebuild-needed", false, "after writes have landed on newer ones")
		if !s.model.bucket.markedAfter(landed) {
			s.t.Error("the cluster writes no more markers")
		}
	})
}

// The live cluster is stopped here, so that only the clone could take the letter.
func TestCloneOfAnOlderFormatWaits(t *testing.T) {
	slowtest.Skip(t)
	play(t, clusterv1.EleventhFormat, func(base scene, c *cluster) {
		s := &mirrorScene{scene: base, skerry: c, owner: base.model.tenants[steadyTenants]}
		s.put(c, s.write(3, s.profiles(s.owner)))
		time.Sleep(recoveryTime)
		s.must(c.takeSnapshot(), c.rollBack())
		letter := s.letter(s.profiles(s.owner))
		time.Sleep(recoveryTime)
		s.must(s.finalize(s.life))
		if time.Sleep(2 * time.Minute); !s.model.bucket.has(letter) {
			s.t.Error("a copy without writers has taken the dead letter")
		}
		s.takeOver(c, &nodev1.OperateRequest{})
		if time.Sleep(time.Minute); s.model.bucket.has(letter) {
			s.t.Error("the dead letter still waits after a takeover")
		}
	})
}

// Invariant own-markers-raise-no-alarm. Each write of a marker may fail, or only seem to, while leaders change.
func TestOwnMarkersRaiseNoAlarm(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		stop := s.keepAdding()
		name := "skerry-marker-" + s.layout(s.skerry).GetCluster().GetClusterId() + ".json"
		time.Sleep(markerTime)
		old, err := s.objects.Get(s.life, name, 1<<10)
		s.must(err)
		for _, m := range s.skerry.members() {
			m.stop(errCrashed)
			time.Sleep(markerTime)
			m.start()
		}
		stop()
		for _, fault := range []bucketFault{{failed: 1}, {lost: 1}, {full: true}} {
			block := s.write(3, s.profiles(s.owner))
			_, end := s.disturb(fault)
			s.put(s.skerry, block)
			time.Sleep(2 * time.Minute)
			end()
			s.wantFinding(s.skerry, "rebuild-needed", false, "after a fault of the bucket")
		}
		s.must(s.objects.Put(s.life, name, old), s.skerry.whileDown(0, func(*machine) error { return nil }))
		lettered := s.profiles(s.owner)
		s.letter(lettered)
		time.Sleep(time.Minute)
		s.wantCopies("after a late write of an old marker, and a restart without writers", 1, lettered...)
		s.must(s.silent())
	})
}

// This is the procedure of docs/objects.md.
func TestMoveToAnotherBucket(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		c, from, to := s.skerry, s.model.bucket, newBucket("other")
		sync := func() {
			from.mu.Lock()
			defer from.mu.Unlock()
			to.files = nil
			for _, f := range from.files {
				if f.deleted.IsZero() {
					s.must(to.put(f.name, f.content, true))
				}
			}
		}
		gone := s.model.tenants[3]
		early, deleted := s.profiles(s.owner), s.profiles(gone)
		source := s.put(c, s.write(0, early))
		s.put(c, s.write(3, deleted))
		b := s.saved(c)
		s.must(s.deleteWhole(c, gone))
		s.work(40 * time.Second)

		s.must(c.controlCompaction(s.life, nodev1.ControlCompactionRequest_ACTION_PAUSE))
		sync()
		late := s.profiles(s.owner)
		s.put(c, s.write(0, late))
		sync()
		time.Sleep(markerTime) // The old bucket gets a newer marker than the copy has.
		s.model.bucket, s.objects = to, to
		for _, m := range c.members() {
			m.stop(nil)
			m.start()
			time.Sleep(recoveryTime)
		}
		_, err := s.commands(c).CheckObjects(s.life, s.scan(), recovery.CheckOptions{})
		s.must(err, c.controlCompaction(s.life, nodev1.ControlCompactionRequest_ACTION_RESUME))

		if s.work(4 * time.Minute); to.has(objectOf(source)) {
			s.t.Error("no object is deleted in the new bucket")
		}
		s.must(s.silent(), s.loseAndRestore(b))
		s.wantCopies("after a restore of a backup from before the move", 1, early[0], late[0])
		s.wantCopies("after a restore of a backup from before the move", 0, deleted...)
	})
}
