package simcluster

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/internal/harness/simnet"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/internal/partial"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// Four groups with consecutive places in the map are lost in turn.
func TestLostGroupHarmsNobodyElse(t *testing.T) {
	slowtest.Skip(t)
	simnet.Test(t, func(t *testing.T) {
		plan := Plan{
			Options: Options{Length: time.Minute}, Start: time.Date(2030, 1, 1, 11, 55, 0, 0, time.UTC),
			Format: clusterv1.MaxFormat, Groups: 3, Outages: 4,
		}
		if _, err := Run(t.Context(), plan, t.TempDir()); err != nil {
			t.Error(err)
		}
	})
}

func TestPartialResponseExcusesLittle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source, err := clusterv1.NewRangeMap(clusterv1.InitialLayout{
			ClusterID: "test", Node: &clusterv1.Node{NodeId: "n1", MaxFormat: clusterv1.MaxFormat}, Groups: 2, StreamGroups: 2,
		})
		if err != nil {
			t.Fatal(err)
		}
		layout, err := clusterv1.NewMap(source)
		if err != nil {
			t.Fatal(err)
		}
		m := newModel(nil, &bucket{}, 0)
		d := m.tenants[0].send(0, time.Now())
		d.objects = []*object{{name: objectName("", 1, 0, ulid.Make().String())}}
		owner := layout.Lookup(clusterv1.BlockPoint("", 1)).GetGroupId()
		want := func(when string, lost uint64, excused bool) {
			t.Helper()
			time.Sleep(time.Second)
			m.noteLayout(layout)
			if got := m.mayBeLeftOut(d, time.Now(), metadata.Pairs(partial.Trailer, fmt.Sprint(lost))); got != excused {
				t.Errorf("%s: the profile may be left out: %t, want %t", when, got, excused)
			}
		}
		want("in a lost stream", owner, true)
		want("in another group's stream", owner+1, false)
		m.noteArrival(d, &object{level: 1}, time.Now())
		want("perhaps in the outbox", owner, true)
		m.noteArrival(d, &object{level: 2}, time.Now())
		want("in its tenant's group", owner, false)
		m.begin(&m.restores)()
		want("after a restore", owner, true)
		m.noteArrival(d, &object{level: 2}, time.Now())
		want("in its tenant's group again", owner, false)
	})
}
