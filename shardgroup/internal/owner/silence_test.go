package owner

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/storage/objects"
)

// restored starts another cluster from a backup of the site.
func (s *site) restored(supersedes bool) *site {
	m := proto.CloneOf(s.bucket.cluster.Map().Proto())
	old := proto.CloneOf(m.Cluster)
	m.Cluster.ClusterId = serving().ClusterId
	m.Cluster.Restoration = &clusterv1.Restoration{ClusterId: old.ClusterId, State: clusterv1.Restoration_STATE_LOADED}
	if supersedes {
		m.Cluster.Supersede(old)
	}
	return startSite(s.t, s.store, m, nil)
}

// wantTakeOver retries a takeover as the commands do, and calls second between the attempts.
func (s *site) wantTakeOver(want error, earliest, latest time.Duration, second func()) {
	s.t.Helper()
	began := time.Now()
	request := &nodev1.OperateRequest{RequestId: []byte(began.String()), Afresh: true}
	record, _ := read(s.t.Context(), s.store)
	for {
		_, err := s.guard.TakeOver(s.t.Context(), request)
		if err == nil {
			_, err = s.TakeOver(s.t.Context(), request)
		}
		took := time.Since(began)
		if errors.Is(err, fault.ErrNotReady) && took <= latest {
			second()
			continue
		}
		if !errors.Is(err, want) || took < earliest || took > latest {
			s.t.Fatalf("after %s the takeover returns %v, want %v after %s to %s", took, err, want, earliest, latest)
		}
		break
	}
	now, _ := read(s.t.Context(), s.store)
	if s.bucket.Allows() != (want == nil) || (want != nil && string(now.content) != string(record.content)) {
		s.t.Fatalf("the cluster may change the bucket: %t; the record is %s", s.bucket.Allows(), now.content)
	}
}

func TestRunningOwnerKeepsTheBucket(t *testing.T) {
	for _, copied := range []string{"restored", "superseding", "cloned"} {
		for _, busy := range []bool{true, false} {
			t.Run(fmt.Sprint(copied, " busy=", busy), func(t *testing.T) {
				withSite(t, clusterv1.MaxFormat, func(t *testing.T, live *site) {
					s := live.restored(copied == "superseding")
					if copied == "cloned" {
						s = live.clone()
					}
					live.work(1)
					second := func() {
						if busy {
							live.add()
						}
						pass(time.Second, live, s)
					}
					for range 20 {
						s.wantTakeOver(fault.ErrUnwise, 0, MaxInterval+time.Second, second)
						second()
					}
					live.wantOutdated("after the refusals", false)
					pass(lease, s)
					s.wantTakeOver(nil, 0, 0, nil)
				})
			})
		}
	}
}

// The owner stands for one of release 0.7.0, which writes a marker only after a change.
func TestTakeOverTrustsNoClock(t *testing.T) {
	for _, offset := range []time.Duration{-time.Hour, 0, time.Hour} {
		withSite(t, clusterv1.MaxFormat, func(t *testing.T, owner *site) {
			number, s := 0, owner.restored(false)
			write := func() {
				number++
				owner.land(fmt.Sprintf(`{"number":%d,"id":"%[1]d","made":%q}`, number, time.Now().Add(offset).Format(time.RFC3339)))
			}
			write()
			s.wantTakeOver(fault.ErrUnwise, MaxInterval, MaxInterval, func() { pass(MaxInterval, s); write() })
			// The owner has stopped just after its last write.
			s.wantTakeOver(nil, silence, silence, func() { pass(time.Second, s) })
		})
	}
}

func TestWhichTakeOversNeedNoWait(t *testing.T) {
	for name, prepare := range map[string]func(owner *site) *site{
		"the node has watched since its start": func(owner *site) *site {
			s := owner.restored(false)
			pass(silence, s)
			return s
		},
		"the cluster is the owner": func(owner *site) *site { return owner },
		"the owner has no marker": func(owner *site) *site {
			s := owner.restored(false)
			check(t, owner.store.Delete(t.Context(), owner.markerName()))
			return s
		},
		"a mirror is the owner": func(owner *site) *site {
			put(t, owner.store, record{ClusterID: serving().ClusterId, Mirror: true})
			return owner
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSite(t, clusterv1.MaxFormat, func(_ *testing.T, owner *site) { prepare(owner).wantTakeOver(nil, 0, 0, nil) })
		})
	}
}

func TestOnlyTheNamedOwnerLosesTheBucketWhileItRuns(t *testing.T) {
	withSite(t, clusterv1.MaxFormat, func(t *testing.T, live *site) {
		s := live.restored(true)
		takeOver := func(named string) error {
			_, err := s.guard.TakeOver(t.Context(), &nodev1.OperateRequest{Supersede: named, Force: true})
			return err
		}
		owner, other := live.bucket.cluster.Map().Proto().GetCluster().GetClusterId(), serving().ClusterId
		if err := takeOver(other); !errors.Is(err, fault.ErrNotReady) {
			t.Errorf("with the id of another cluster: %v", err)
		}
		pass(MaxInterval+time.Second, live, s)
		if err := takeOver(other); !errors.Is(err, fault.ErrUnwise) || !strings.HasSuffix(err.Error(), "-supersede "+owner) {
			t.Errorf("after the owner's next marker: %v", err)
		}
		if err := takeOver(owner); err != nil || !s.bucket.Allows() {
			t.Errorf("with the owner's id: %v", err)
		}
	})
}

func TestRevertingATakeOver(t *testing.T) {
	withSite(t, clusterv1.MaxFormat, func(t *testing.T, old *site) {
		s := old.restored(true)
		s.wantTakeOver(nil, silence, silence, func() { pass(time.Second, s) })
		s.change(func(c *clusterv1.Cluster) { c.Restoration.State = clusterv1.Restoration_STATE_DONE })
		both := func() { pass(time.Second, old, s) }
		old.wantTakeOver(fault.ErrUnwise, 0, MaxInterval+time.Second, both)
		old.wantTakeOver(nil, silence, silence, func() { pass(time.Second, old) })
		// Having superseded the old cluster once gives no lasting right to its bucket.
		s.wantTakeOver(fault.ErrUnwise, 0, MaxInterval+time.Second, both)
	})
}

// hiddenObject is a bucket in which the reads of one object fail.
type hiddenObject struct {
	objects.Bucket
	name string
}

func (b hiddenObject) Get(ctx context.Context, name string, limit int64) ([]byte, error) {
	if name == b.name {
		return nil, context.DeadlineExceeded
	}
	return b.Bucket.Get(ctx, name, limit)
}

func TestUnreadableMarkerProvesNoStop(t *testing.T) {
	withSite(t, clusterv1.MaxFormat, func(t *testing.T, live *site) {
		s := live.restored(false)
		s.store.Bucket = hiddenObject{s.store.Bucket, live.markerName()}
		pass(lease, s)
		s.wantTakeOver(context.DeadlineExceeded, 0, 0, nil)
		if s.bucket.Report().GetOwner() == "" {
			t.Errorf("the node has forgotten the owner: %v", s.bucket.Report())
		}
		if pass(lease, live); live.bucket.Allows() {
			t.Error("the owner goes on without its marker")
		}
	})
}

func TestIdleOwnerRenewsOncePerInterval(t *testing.T) {
	withSite(t, clusterv1.MaxFormat, func(t *testing.T, stopped *site) {
		s := stopped.clone()
		s.store.stalled = true // This collects the writes.
		if pass(silence-time.Second, s); len(s.store.late) != 0 {
			t.Fatal("a copy without writers renews the marker before it has watched it")
		}
		if pass(6*MaxInterval, s); len(s.store.late) != 6 {
			t.Errorf("%d renewals in six intervals", len(s.store.late))
		}
	})
}

// A renewal would hide the other copy's marker, and with it that this copy is outdated.
func TestIdleCopyRenewsNoForeignMarker(t *testing.T) {
	withSite(t, clusterv1.MaxFormat, func(t *testing.T, live *site) {
		idle := live.clone()
		pass(lease, idle)
		live.work(2)
		newest := live.stored()
		idle.Hear(idle.report) // It has not read the bucket since.
		if pass(lease, idle); live.stored() != newest {
			t.Errorf("the marker %s has become %s", newest, live.stored())
		}
	})
}
