package simcluster

import (
	"context"
	"fmt"
	"testing"
	"time"
	"uuid"

	"github.com/skerrydb/skerry/cmd/internal/migrate/mirror"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

func foreignRecord() []byte {
	return fmt.Appendf(nil, `{"cluster_id":%q,"since":"2030-01-01T00:00:00Z"}`, uuid.New().String())
}

// The record vanishes while its owner is down. A mirror of a second cluster starts, is interrupted, and says "nothing was changed".
func TestFailedMirrorKeepsTheOwner(t *testing.T) {
	slowtest.Skip(t)
	play(t, clusterv1.MaxFormat, func(base scene, live *cluster) {
		s := &mirrorScene{scene: base, owner: base.model.tenants[steadyTenants]}
		s.must(s.addBlock(live, "", 0))
		owner, err := s.awaitOwnerRecord(s.life)
		s.must(err)
		second, err := s.secondCluster(s.life)
		s.must(err)
		s.stock = s.newStock()
		s.put(s.stock, s.write(3, s.profiles(s.owner)))
		for _, m := range live.members() {
			m.stop(errCrashed)
		}
		s.model.bucket.recordedOwner(true)
		if time.Sleep(30 * time.Second); s.model.bucket.recordedOwner(false) != "" {
			s.t.Fatal("no scene: the record is back")
		}
		s.sw = s.newSwitchover(s.stock, second)
		// A node reads the record every 10 s, and the released one exists for 3 s. So try at several moments.
		for try := 0; try < 6 && s.model.bucket.recordedOwner(false) == ""; try++ {
			err = s.until((*mirror.Mirror).Follow, func(ctx context.Context) error {
				for s.model.bucket.recordedOwner(false) == "" && sleep(ctx, time.Millisecond) {
				}
				return nil
			})
			s.t.Logf("the mirror returns: %v", err)
			time.Sleep(19 * time.Second)
		}
		if named := s.model.bucket.recordedOwner(false); named != "" && named != owner {
			s.t.Errorf("the bucket has a new owner (the second cluster: %t)", named == s.layout(second).GetCluster().GetClusterId())
		}
	})
}

// A block was added after the backup, and the operator ends the restore without a catch-up. The order of the two commands must not matter.
func TestFinishWithoutCatchUpWarns(t *testing.T) {
	slowtest.Skip(t)
	for _, first := range []string{"restore finish", "dlq take-over"} {
		t.Run(first+" first", func(t *testing.T) {
			play(t, clusterv1.MaxFormat, func(s scene, old *cluster) {
				s.must(s.addBlock(old, "", 0))
				b := s.saved(old)
				time.Sleep(30 * time.Second)
				s.must(s.addBlock(old, "", 0))
				old.lose(append(old.members(), old.router)...)
				time.Sleep(2 * time.Minute)
				c := s.restored(b, recovery.TakeOver{})
				if time.Sleep(recoveryTime); first == "dlq take-over" {
					s.takeOver(c, &nodev1.OperateRequest{})
				}
				_, err := s.commands(c).FinishRestore(s.life)
				s.must(err)
				time.Sleep(recoveryTime)
				s.takeOver(c, &nodev1.OperateRequest{})
				time.Sleep(2 * time.Minute)
				s.wantFinding(c, "bucket-not-indexed", true, "without a catch-up")
			})
		})
	}
}

func TestFirstFormatCanTakeOver(t *testing.T) {
	slowtest.Skip(t)
	play(t, 1, func(s scene, c *cluster) {
		s.must(s.objects.Put(s.life, ownerObject, foreignRecord()), s.awaitHeld(s.life, c))
		s.model.bucket.recordedOwner(true)
		time.Sleep(recoveryTime)
		if _, err := c.operate(s.life, &nodev1.OperateRequest{Action: &nodev1.OperateRequest_TakeOver{TakeOver: &raftlogv1.TakeOver{}}}); err != nil {
			s.t.Errorf("the take-over returns: %v", err)
		}
	})
}

// A node runs for a while with another cluster's bucket. Later the right bucket's record vanishes, and its owner should write it again.
func TestWrongBucketLeavesNoTrace(t *testing.T) {
	slowtest.Skip(t)
	for _, bucket := range []string{"right", "wrong"} {
		t.Run(bucket, func(t *testing.T) {
			play(t, clusterv1.MaxFormat, func(s scene, c *cluster) {
				s.must(s.addBlock(c, "", 0))
				owner, err := s.awaitOwnerRecord(s.life)
				s.must(err)
				time.Sleep(recoveryTime)
				stray := c.addNode()
				stray.playsPyroscope = bucket == "wrong" // The node then reads its owner record under another name.
				s.must(s.objects.Put(s.life, "owner-"+stray.address, foreignRecord()))
				stray.start()
				time.Sleep(30 * time.Second)
				c.lose(stray)
				time.Sleep(30 * time.Second)
				s.model.bucket.recordedOwner(true)
				if time.Sleep(45 * time.Second); s.model.bucket.recordedOwner(false) != owner {
					state, err := c.state(s.life)
					s.t.Errorf("the owner does not write its record again: %.600s, %v", fmt.Sprint(state.GetFindings()), err)
				}
			})
		})
	}
}
