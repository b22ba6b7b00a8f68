package simcluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// superseding returns a take-over that names a running cluster.
func (s scene) superseding(c *cluster) recovery.TakeOver {
	return recovery.TakeOver{Bucket: s.objects, Decisions: recovery.Decisions{Supersede: s.layout(c).GetCluster().GetClusterId()}}
}

// Beside the live cluster, the restore does not even create its cluster. After a loss, it needs no further flag.
func TestRestoreTakesOverOnlyAfterALoss(t *testing.T) {
	slowtest.Skip(t)
	play(t, clusterv1.MaxFormat, func(s scene, live *cluster) {
		s.must(s.addBlock(live, "", 0))
		owner, err := s.awaitOwnerRecord(s.life)
		s.must(err)
		time.Sleep(time.Minute)
		b := s.saved(live)
		c, err := s.newCluster(1)
		s.must(err)
		c.start()
		restore := func() error {
			options := recovery.RestoreOptions{Nodes: c.addresses(), Restore: b.Name(), TakeOver: recovery.TakeOver{Bucket: s.objects}}
			_, err := s.commands(c).RestoreCluster(s.life, options)
			return err
		}
		if err := restore(); !strings.HasSuffix(fmt.Sprint(err), "-supersede "+owner) {
			s.t.Errorf("beside the live cluster, the restore returns %v", err)
		}
		if id := c.members()[0].node.Load().ClusterID(); id != "" || s.model.bucket.recordedOwner(false) != owner {
			s.t.Fatalf("the refused restore has created cluster %q, or changed the owner", id)
		}
		time.Sleep(15 * time.Second)
		s.must(s.addBlock(live, "", 0))

		live.lose(append(live.members(), live.router)...)
		lost := time.Now()
		s.must(restore())
		if took := time.Since(lost); took > 50*time.Second || !s.layout(c).GetCluster().Supersedes(owner) {
			s.t.Errorf("the restore took %v, and supersedes %v", took, s.layout(c).GetCluster().GetPredecessors())
		}
	})
}

func TestEachRestoreSupersedesTheEarlierOnes(t *testing.T) {
	slowtest.Skip(t)
	play(t, clusterv1.MaxFormat, func(s scene, first *cluster) {
		s.must(s.addBlock(first, "", 0))
		b, earlier := s.saved(first), []*cluster{first}
		for range 3 {
			c := s.restored(b, s.superseding(earlier[len(earlier)-1]))
			time.Sleep(15 * time.Second)
			for i, old := range earlier {
				if !s.layout(c).GetCluster().Supersedes(s.layout(old).GetCluster().GetClusterId()) {
					s.t.Errorf("cluster %d does not supersede cluster %d", len(earlier), i)
				}
				if err := s.addBlock(old, "", 0); !strings.Contains(fmt.Sprint(err), "has superseded") {
					s.t.Errorf("an add to cluster %d: %v", i, err)
				}
			}
			earlier = append(earlier, c)
		}
		_, err := first.operate(s.life, &nodev1.OperateRequest{Action: &nodev1.OperateRequest_TakeOver{TakeOver: &raftlogv1.TakeOver{}}})
		if !strings.Contains(fmt.Sprint(err), "is still running") {
			s.t.Errorf("a takeover from the running successor returns %v", err)
		}
		last := earlier[len(earlier)-1]
		last.lose(append(last.members(), last.router)...)
		s.takeOver(first, &nodev1.OperateRequest{})
		time.Sleep(15 * time.Second)
		s.must(s.addBlock(first, "", 0))
	})
}

// A repeated take-over of the first restore must not take the bucket back from the second.
func TestSupersededClusterDoesNotTakeOverAgain(t *testing.T) {
	slowtest.Skip(t)
	play(t, clusterv1.MaxFormat, func(s scene, original *cluster) {
		s.must(s.addBlock(original, "", 0))
		b, takeOver := s.saved(original), recovery.TakeOver{Bucket: s.objects}
		original.lose(original.members()...)
		first := s.restored(b, takeOver)
		s.restored(b, s.superseding(first))
		_, err := s.commands(first).RestoreCluster(s.life, recovery.RestoreOptions{Nodes: first.addresses(), Restore: b.Name(), TakeOver: takeOver})
		if err == nil || !strings.Contains(err.Error(), "has superseded this cluster") {
			s.t.Errorf("the repeated take-over returned %v", err)
		}
	})
}

// With the settings of another cluster's bucket, -drop-absent alone must not stop that cluster.
func TestUnrelatedOwnerMustBeNamed(t *testing.T) {
	slowtest.Skip(t)
	play(t, clusterv1.MaxFormat, func(s scene, live *cluster) {
		s.must(s.addBlock(live, "", 0))
		owner, err := s.awaitOwnerRecord(s.life)
		s.must(err)
		other, err := s.secondCluster(s.life)
		s.must(err)
		b, takeOver := s.saved(other), recovery.TakeOver{Bucket: s.objects, DropAbsent: true}
		c, err := s.newCluster(1)
		s.must(err)
		c.start()
		_, err = s.commands(c).RestoreCluster(s.life, recovery.RestoreOptions{Nodes: c.addresses(), Restore: b.Name(), TakeOver: takeOver})
		if !strings.Contains(fmt.Sprint(err), fmt.Sprintf("-supersede %q", owner)) || s.model.bucket.recordedOwner(false) != owner {
			s.t.Fatalf("the restore returned %v", err)
		}
		takeOver.Supersede = owner
		if !s.layout(s.restored(b, takeOver)).GetCluster().Supersedes(owner) {
			s.t.Error("the named owner is not superseded")
		}
	})
}
