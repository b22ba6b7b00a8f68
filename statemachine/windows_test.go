package statemachine_test

import (
	"fmt"
	"math"
	"strings"
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
)

// timed is like withServices, but each dataset is "TENANT/SERVICE MIN MAX".
func timed(serial int, tenant string, level uint32, datasets ...string) *metastorev1.BlockMeta {
	names, times := make([]string, len(datasets)), make([][2]int64, len(datasets))
	for i, text := range datasets {
		if _, err := fmt.Sscan(text, &names[i], &times[i][0], &times[i][1]); err != nil {
			panic(err)
		}
	}
	block := withServices(serial, tenant, level, names...)
	block.MinTime, block.MaxTime = math.MaxInt64, 0
	for i, d := range block.Datasets {
		d.MinTime, d.MaxTime = times[i][0], times[i][1]
		block.MinTime, block.MaxTime = min(block.MinTime, d.MinTime), max(block.MaxTime, d.MaxTime)
	}
	return block
}

// deleteWindow deletes a window up to serviceCutoff, with the command of the replica's data format or of the given one.
func (r *replica) deleteWindow(tenant, service string, from, to int64, formats ...uint32) {
	r.t.Helper()
	if len(formats) > 0 {
		defer func(before []uint32) { r.formats = before }(r.formats)
		r.formats = formats
	}
	deletion := &raftlogv1.DeletedService{Tenant: tenant, Service: service, Until: serviceCutoff, From: from, To: to}
	for _, span := range wholeSpans() {
		c := command(raftlogv1.Kind_KIND_DELETE_SERVICE, deletion)
		c.Range = span
		wantStatus(r.t, r.apply(c), raftlogv1.Result_STATUS_OK)
	}
}

// shown returns the datasets of acme that queries find.
func (r *replica) shown() []string {
	return datasetNames(request{[]string{"acme"}, 0, 9000, `{}`, nil}.blocks(r.t, r))
}

// A window judges a block by all of the tenant's datasets, wherever the block is stored.
func TestWindowHidesTheBlocksThatOverlapIt(t *testing.T) {
	places := map[string]func(*replica, int, ...string){
		"segment": func(r *replica, serial int, own ...string) {
			r.addAll(timed(serial, "", 0, append(own, "other/leak 1500 1500", "acme/ 0 9000")...))
		},
		"index": func(r *replica, serial int, own ...string) { r.addAll(timed(serial, "acme", 3, own...)) },
		"transfer": func(r *replica, serial int, own ...string) {
			r.finishJob([]*metastorev1.BlockMeta{timed(serial, "", 0, own...)}, []*metastorev1.BlockMeta{timed(serial, "acme", 1, own...)})
		},
		"head row": func(r *replica, serial int, own ...string) {
			blocks := []*metastorev1.BlockMeta{timed(serial, "acme", 1, own...)}
			r.accept(&raftlogv1.OutgoingTransfer{Stream: 1, Incarnation: 1, Tenant: "acme", Number: 1, Blocks: blocks})
		},
	}
	for name, put := range places {
		t.Run(name, func(t *testing.T) {
			for _, test := range []struct {
				serial     int
				leak, kept string
				hidden     bool
			}{
				{100, "0 999", "0 999", false},
				{100, "0 1000", "0 0", true},
				{100, "2000 3000", "3000 3000", true},
				{100, "2001 3000", "2001 3000", false},
				{100, "0 10", "1500 1500", true},
				{100, "0 10", "3000 3000", true},
				{101, "1500 1500", "1500 1500", false},
			} {
				r := claimed(t)
				put(r, test.serial, "acme/leak "+test.leak, "acme/kept "+test.kept)
				r.deleteWindow("acme", "leak", 1000, 2000)
				labels := r.lookup(statemachine.QueryLabels(request{[]string{"acme"}, 0, 9000, `{}`, []string{"service_name"}}.parsed(t)))
				blocks, _ := r.leftOf("")
				views := map[string]bool{
					"blocks": !strings.Contains(fmt.Sprint(r.shown()), "acme/leak"), "progress": blocks == 1,
					"labels":  !strings.Contains(fmt.Sprint(labels), `"leak"`),
					"restore": !strings.Contains(fmt.Sprint(r.restored().shown()), "acme/leak"),
				}
				if name != "transfer" {
					tenant := map[bool]string{false: "acme"}[name == "segment"]
					forWorkers := getBlocks(t, r, tenant, 1, inPartition(10, test.serial, "", 0).Id)
					views["workers"] = !strings.Contains(fmt.Sprint(datasetNames(forWorkers)), "acme/leak")
				}
				for view, hidden := range views {
					if hidden != test.hidden {
						t.Errorf("%+v: hidden is %t for %s", test, hidden, view)
					}
				}
				r.check()
			}
		})
	}
}

// Each window of a service keeps its own cutoff, and the whole history is one more.
func TestWindowsOfAServiceAreIndependent(t *testing.T) {
	r := filled(t, timed(1, "acme", 3, "acme/leak 1 1"), timed(2, "acme", 3, "acme/leak 2 2"),
		timed(3, "acme", 3, "acme/leak 3 3"), timed(4, "acme", 3, "acme/leak 4 4"))
	r.deleteWindow("acme", "leak", 4, 4)
	r.deleteWindow("acme", "leak", 2, 2)
	r.deleteService("acme", "leak", 10*partitionMillis+1)
	r.deleteWindow("acme", "leak", 2, 2)
	want(t, found(t, r, "acme"), []string{inPartition(10, 3, "", 0).Id})
	want(t, fmt.Sprint(r.leftOf("")), "3 30")
}

// A window that was interrupted is completed unless its own blocks have later data. Another window does not stand in for it.
func TestUndeletedWindow(t *testing.T) {
	r := filled(t, timed(1, "acme", 3, "acme/leak 1000 2500"), timed(2, "acme", 3, "acme/leak 3000 4000"))
	undeleted := func() (left statemachine.Undeleted) {
		r.lookup(statemachine.Inspect{Fn: func(v statemachine.View) (err error) {
			left, err = v.Undeleted(t.Context(), statemachine.TenantDeletion{
				Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT, Tenant: "acme", Service: "leak", Until: serviceCutoff,
				Window: raftlogv1.Window{From: 1000, To: 2000},
			})
			return err
		}})
		return left
	}
	r.deleteWindow("acme", "leak", 1, 2)
	want(t, undeleted(), statemachine.Undeleted{Blocks: 1, DataEnd: 2500, CompactedEnd: 2500})
	r.deleteWindow("acme", "leak", 1000, 2000)
	want(t, undeleted(), statemachine.Undeleted{Known: true})
}

// Replicas of 0.8.0 would delete the whole service, and all replicas must agree.
func TestOlderCommandsKnowNoWindow(t *testing.T) {
	r := filled(t, timed(1, "acme", 3, "acme/leak 1 1"))
	r.deleteWindow("acme", "leak", 1000, 2000, clusterv1.FourteenthFormat)
	want(t, r.shown(), "[]")
}

// The invariant windows-hold, for jobs that were running at the deletion.
func TestResultThatCrossesAWindowIsDiscarded(t *testing.T) {
	for name, test := range map[string]struct {
		sources [][]string
		result  []string
		kept    bool
	}{
		"from both sides":    {[][]string{{"acme/leak 0 10"}, {"acme/leak 3000 3000"}}, []string{"acme/leak 0 3000"}, false},
		"hidden and visible": {[][]string{{"acme/leak 0 10"}, {"acme/leak 1500 1500"}}, []string{"acme/leak 0 1500"}, false},
		"with another service": {
			[][]string{{"acme/leak 0 10"}, {"acme/kept 1500 1500"}}, []string{"acme/leak 0 10", "acme/kept 1500 1500"}, false,
		},
		"shrunk out of the window": {[][]string{{"acme/leak 0 10", "acme/gone 1500 1500"}}, []string{"acme/leak 0 10"}, false},
		"before the window":        {[][]string{{"acme/leak 0 10"}, {"acme/leak 20 999"}}, []string{"acme/leak 0 999"}, true},
		"in the window":            {[][]string{{"acme/leak 0 1000"}, {"acme/leak 1500 3000"}}, []string{"acme/leak 0 3000"}, true},
		"without the service":      {[][]string{{"acme/kept 0 10"}, {"acme/kept 3000 3000"}}, []string{"acme/kept 0 3000"}, true},
		"without the hidden data":  {[][]string{{"acme/leak 1500 1500", "acme/kept 0 10"}}, []string{"acme/kept 0 10"}, true},
	} {
		for level, tenant := range []string{"", "acme", "acme"} {
			t.Run(fmt.Sprint(name, " at level ", level), func(t *testing.T) {
				r := claimed(t)
				var sources []*metastorev1.BlockMeta
				for i, datasets := range test.sources {
					sources = append(sources, timed(10+i, tenant, uint32(level), datasets...))
				}
				ids, result := r.addAll(sources...), timed(9, "acme", uint32(level+1), test.result...)
				job, resultID := r.startJob(sources), result.Id
				r.deleteWindow("acme", "leak", 1000, 2000)
				r.completeJob(job, []*metastorev1.BlockMeta{result})
				if test.kept {
					want(t, found(t, r, "acme"), map[bool][]string{true: {resultID}}[name != "in the window"])
				} else {
					r.startJob(sources) // This fails unless the sources are queued again.
					want(t, len(getBlocks(t, r, tenant, 1, ids...)), len(ids))
				}
				r.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
					id, _ := metastorev1.ParseID(resultID)
					named, err := v.Tombstones.Naming("acme", 1, id)
					want(t, named != nil, !test.kept && len(sources) > 1)
					return err
				}})
				r.check()
			})
		}
	}
}

// A filter knows no window, so it may name a service only in a block that overlaps one.
func TestFilterStaysInItsWindow(t *testing.T) {
	r := claimed(t)
	r.deleteWindow("acme", "leak", 1000, 2000)
	for at, status := range map[int]raftlogv1.Result_Status{0: raftlogv1.Result_STATUS_OK, 1: raftlogv1.Result_STATUS_INVALID} {
		job := rewriteOf(r.addAll(timed(at, "acme", 3, fmt.Sprint("acme/leak ", 2000+at, 3000)))[0])
		job.Filtered = []string{"leak"}
		c := command(raftlogv1.Kind_KIND_REWRITE_BLOCK, job)
		c.Range = wholeSpans()[0]
		wantStatus(t, r.apply(c), status)
	}
}

// The invariant done-stays-done: the objects of a service's other blocks are not those of its window.
func TestWindowWaitsOnlyForItsOwnObjects(t *testing.T) {
	r := claimed(t)
	objects := func() uint64 {
		q := statemachine.ServiceDeletions{Context: t.Context(), Ranges: wholeSpans()[:1], Tenant: "acme"}
		return r.lookup(q).(*nodev1.ListServiceDeletionsResponse).Deletions[0].Tombstoned
	}
	ids := r.addAll(timed(1, "acme", 3, "acme/leak 1500 1500"), timed(2, "acme", 3, "acme/leak 0 10"),
		timed(3, "acme", 3, "acme/leak 1500 1500"), timed(4, "acme", 3, "acme/leak 0 10"))
	r.deleteService("acme", "other", serviceCutoff)
	r.remove("acme", 1, ids[0]) // Its tombstone lists the service, but knows nothing of the window.
	r.deleteWindow("acme", "leak", 1000, 2000)
	want(t, objects(), 1)
	r.remove("acme", 1, ids[1])
	want(t, objects(), 1)
	r.remove("acme", 1, ids[2], ids[3]) // A tombstone counts whole if one of its blocks is in the window.
	want(t, objects(), 3)
}

// A tenant's window must not divide the segments of other tenants from their neighbours.
func TestSegmentsWithoutTheTenantTakeTheClassOfTheirTime(t *testing.T) {
	const start = 10 * partitionMillis
	segment := func(serial int, tenant string, at int) *metastorev1.BlockMeta {
		return timed(serial, "", 0, fmt.Sprint(tenant, "/leak ", start+at, start+at))
	}
	r := claimed(t)
	ids := r.addAll(segment(1, "acme", 1), segment(2, "other", 15), segment(11, "acme", 11), segment(12, "other", 1),
		segment(21, "acme", 21), segment(22, "other", 22), segment(23, "acme", 1))
	classes := func() (all string) {
		r.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
			byID, err := v.Classes("", 1, ids)
			for _, id := range ids {
				all += byID[id]
			}
			return err
		}})
		return all
	}
	r.deleteService("acme", "gone", serviceCutoff)
	want(t, classes(), "")
	r.deleteWindow("acme", "leak", start+10, start+20)
	r.deleteWindow("acme", "cart", start+10, start+20)
	want(t, classes(), "<<==>><")
}
