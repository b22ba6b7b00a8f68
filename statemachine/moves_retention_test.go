package statemachine_test

import (
	"testing"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/index"
)

// Data that has moved to a group counts as already seen by that group's last retention pass. Otherwise the group would treat the
// data as new, and remove it without an operator's approval.
func TestMovedDataIsSeenByRetention(t *testing.T) {
	for name, test := range map[string]struct{ source, target, want int64 }{
		"neither has begun":    {0, 0, 0},
		"the target has begun": {0, 7, 7},
		"both":                 {5, 7, 7},
		"a new group":          {5, 0, 5},
	} {
		t.Run(name, func(t *testing.T) {
			e := newExchange(t, 1, layouts["two groups"])
			for i, at := range []int64{test.source, test.target} {
				if at == 0 {
					continue
				}
				epoch, _ := e.groups[i].leadership()
				sweep := &raftlogv1.RetentionSweep{Decision: &raftlogv1.RetentionDecision{LeaderEpoch: epoch}, Mark: &raftlogv1.RetentionMark{At: at, Seen: 1}}
				wantStatus(t, e.groups[i].apply(command(raftlogv1.Kind_KIND_SWEEP_RETENTION, sweep)), raftlogv1.Result_STATUS_OK)
			}
			e.add(1)
			m := &mover{}
			t.Cleanup(func() { m.end(e) })
			m.start(e, e.groups[0], e.groups[1], e.groups[0].status().Ranges[1]) // the range of streams
			for !m.whole {
				m.sendWhole(e)
			}
			m.finish(e)
			e.groups[1].lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
				mark := v.Retention.GetMark()
				if mark.GetAt() != test.want {
					t.Errorf("the last pass was at %d, want %d", mark.GetAt(), test.want)
				}
				came := 0
				defer func() {
					if came == 0 {
						t.Error("nothing moved")
					}
				}()
				return v.Index.Partitions(index.ShardKey{}, func(info index.ShardInfo) (bool, error) {
					came++
					if test.want != 0 && info.Born > mark.GetSeen() {
						t.Errorf("an index shard of entry %d came after entry %d, which the last pass saw", info.Born, mark.GetSeen())
					}
					return true, nil
				})
			}})
		})
	}
}

// An operator can undo a retention sweep, but the data that comes back is still expired. Retention must keep that data even after
// it has moved to another group.
func TestMovedDataIsKeptAfterAnUndo(t *testing.T) {
	e := newExchange(t, 1, layouts["two groups"])
	source, target := e.groups[0], e.groups[1]
	e.add(1)
	source.applyEntry(&raftlogv1.Entry{ProposedAt: 777, Commands: []*raftlogv1.Command{claim("a", 1)}})
	decision := &raftlogv1.RetentionDecision{}
	decision.LeaderEpoch, _ = source.leadership()
	source.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
		return v.Index.Partitions(index.ShardKey{}, func(info index.ShardInfo) (bool, error) {
			decision.Shards = append(decision.Shards, &raftlogv1.ExpiredShard{Partition: info.Partition, Shard: info.Shard, Revision: info.Revision, Tombstone: "old"})
			return true, nil
		})
	}})
	wantStatus(t, source.apply(command(raftlogv1.Kind_KIND_SWEEP_RETENTION, &raftlogv1.RetentionSweep{Decision: decision})), raftlogv1.Result_STATUS_OK)
	wantStatus(t, source.apply(command(raftlogv1.Kind_KIND_UNDO_RETENTION, &raftlogv1.RetentionUndo{})), raftlogv1.Result_STATUS_OK)
	undone := func(r *replica) (at int64) {
		r.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error { at = v.Retention.GetUndone(); return nil }})
		return at
	}
	if undone(source) == 0 {
		t.Fatal("nothing was undone")
	}
	m := &mover{}
	t.Cleanup(func() { m.end(e) })
	m.start(e, source, target, source.status().Ranges[1]) // the range of streams
	for !m.whole {
		m.sendWhole(e)
	}
	m.finish(e)
	want(t, undone(target), undone(source))
}
