package simcluster

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/cmd/internal/repair"
	"github.com/skerrydb/skerry/internal/refusal"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// This tests the invariant begun-deletions-finish. The seeds let the router crash after different calls.
func TestInterruptedDeletionFinishes(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		for seed := range uint64(4) {
			old, segment := s.aged(fiveDays), s.profiles(s.owner)
			s.put(s.skerry, s.write(3, old))
			s.put(s.skerry, s.write(0, segment))
			time.Sleep(time.Second)
			x := &deletion{target: target{tenant: s.owner}, started: time.Now().Truncate(time.Millisecond)}
			s.model.locked(func() { s.owner.deletions = append(s.owner.deletions, x) })
			o := &operation{simulation: s.simulation, random: rand.New(rand.NewPCG(seed, 0))}
			if finished, err := o.interruptDeletion(s.life, x); !finished || time.Since(x.started) > time.Minute {
				s.t.Fatalf("seed %d: after %s the deletion is not finished: %v", seed, time.Since(x.started), err)
			}
			s.wantCopies("after the deletion", 0, append(old, segment...)...)
		}
		later := s.profiles(s.owner)
		s.put(s.skerry, s.write(3, later))
		s.changeLeaders(s.skerry)
		time.Sleep(time.Minute)
		s.wantCopies("after the new leaders' checks", 1, later...)
		s.wantFinding(s.skerry, "deletion-not-applied", false, "in the end")
	})
}

// The tenant's group has recorded a deletion long ago, as under an earlier release, but has kept its blocks.
func TestInterruptedDeletionOfAnyAgeFinishes(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		old := s.aged(fiveDays)
		s.put(s.skerry, s.write(3, old))
		s.takeOver(s.skerry, &nodev1.OperateRequest{})
		x := &deletion{target: target{tenant: s.owner}, started: time.Now().Add(-2 * day).Truncate(time.Millisecond)}
		s.model.locked(func() { s.owner.deletions = append(s.owner.deletions, x) })
		calls, err := s.skerry.deletionCalls(s.life, x)
		s.must(err)
		first := calls[len(calls)-1]
		first.Tenant = x.name
		first.Ranges[0].Lo = first.Ranges[0].Hi - 1
		_, err = s.skerry.callGroup(s.life, first)
		s.must(err)
		s.wantCopies("after the first piece", 1, old...)
		s.must(await(s.life, time.Minute, func() error { return s.checkFinished(s.life, s.skerry, x) }))
		s.wantCopies("in the end", 0, old...)
	})
}

// Only the streams have heard of a deletion, and the tenant's group has since compacted across its cutoff.
func TestInterruptedDeletionSparesLaterData(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		before := s.profiles(s.owner)
		time.Sleep(time.Second)
		x := &deletion{target: target{tenant: s.owner}, started: time.Now()}
		time.Sleep(2 * time.Minute)
		after := s.profiles(s.owner)
		s.put(s.skerry, s.write(3, before, after))
		s.model.locked(func() { s.owner.deletions = append(s.owner.deletions, x) })
		calls, err := s.skerry.deletionCalls(s.life, x)
		s.must(err)
		for _, call := range calls {
			if call.Ranges[0].Keyspace == clusterv1.Keyspace_KEYSPACE_STREAM {
				call.Tenant = x.name
				_, err := s.skerry.callGroup(s.life, call)
				s.must(err)
			}
		}
		time.Sleep(40 * time.Second) // The bucket's record is too young to cause a finding.
		s.wantFinding(s.skerry, "deletion-not-applied", true, "after the leader's check")
		s.wantCopies("after the leader's check", 1, after...)
	})
}

// This tests the invariant takeovers-record-deletions.
func TestTakeOverRecordsEarlierDeletions(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		s.put(s.skerry, s.write(3, s.profiles(s.owner)))
		s.takeOver(s.skerry, &nodev1.OperateRequest{})
		s.createAnew()
		s.rebuildAll()
		s.must(s.deleteWhole(s.skerry, s.owner))
		s.wantRecords("before the takeover", "deletion", 0)
		_, err := s.skerry.operate(s.life, &nodev1.OperateRequest{Action: &nodev1.OperateRequest_TakeOver{TakeOver: &raftlogv1.TakeOver{}}})
		s.must(err)
		s.wantRecords("right after the takeover", "deletion", 1)
	})
}

// This tests the invariant letters-spare-removals.
func TestDeadLetterUndoesNoRemoval(t *testing.T) {
	playHistory(t, func(s *mirrorScene) {
		removed, other := s.profiles(s.owner), s.profiles(s.owner)
		segment := s.put(s.skerry, s.write(0, removed))
		s.takeOver(s.skerry, &nodev1.OperateRequest{})
		_, err := s.remove(s.skerry, repair.RemoveOptions{}, objectOf(segment))
		s.must(err)
		encoded, err := segment.MarshalVT()
		late := blockobject.DeadLetterOf("", segment.Shard, 0, ulid.MustParse(segment.Id)).Name()
		s.must(err, s.objects.Put(s.life, late, encoded))
		letter := s.letter(other)
		s.must(await(s.life, reviewTime, func() error {
			if s.model.bucket.has(late) || s.model.bucket.has(letter) {
				return errors.New("a dead letter is left")
			}
			return nil
		}))
		s.wantCopies("after the recovery", 0, removed...)
		s.wantCopies("after the recovery", 1, other...)
	})
}

// This tests the invariant no-adds-under-deletion after the report of a job, while its worker may still be deleting.
func TestNoAddsRightAfterAReport(t *testing.T) {
	playCrashes(t, func(s *crashScene) {
		old := func(tenant string) *metastorev1.BlockMeta {
			block := plainBlock(tenant, 3)
			block.Id = ulid.MustNewDefault(time.Now().Add(-fiveDays)).String()
			return block
		}
		w := s.startWorker(1)
		// Only the leader refuses the block, and the worker's router is sure to know which node that is.
		add := func(block *metastorev1.BlockMeta) error {
			_, err := ask(s.life, metastorev1.NewIndexServiceClient(w.conn).AddBlock, &metastorev1.AddBlockRequest{Block: block})
			return err
		}
		_, err := ask(s.life, s.cluster.admin.ImportTombstones, &adminv1.ImportTombstonesRequest{
			Tombstones: []*metastorev1.Tombstones{{Shard: &metastorev1.ShardTombstone{
				Name: "expired", Tenant: "shop", Shard: 1, Duration: int64(partition),
				Timestamp: time.Now().Add(-fiveDays).Truncate(partition).UnixNano(),
			}}},
		})
		s.must(err)
		ctx, cancel := context.WithTimeout(s.life, time.Hour)
		defer cancel()
		for w.poll() == 0 {
			s.must(ctx.Err())
		}
		for _, j := range w.jobs {
			j.Result = &metastorev1.CompactedBlocks{SourceBlocks: &metastorev1.BlockList{}}
		}
		w.poll()
		if err := add(old("shop")); err == nil || !strings.Contains(err.Error(), refusal.Buried) {
			t.Errorf("an add after the report returns %v", err)
		}
		s.must(add(old("neighbour")), add(plainBlock("shop", 3)))
		time.Sleep(2 * cleanupTimeout)
		s.must(add(old("shop")))
	})
}

func (s *mirrorScene) wantPause(when string, paused bool) {
	s.t.Helper()
	status, err := ask(s.life, s.skerry.admin.CompactionStatus, &adminv1.CompactionStatusRequest{Limit: 1})
	s.must(err)
	for _, g := range status.GetGroups() {
		if g.GetStatus().GetPaused() != paused {
			s.t.Errorf("%s: group %d is paused: %t", when, g.GetGroupId(), !paused)
		}
	}
}
