package statemachine_test

import (
	"os"
	"slices"
	"strings"
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
)

// entombed is a group with one tombstone, which covers the given block.
type entombed struct {
	*replica
	exchange *exchange
	name     string
	block    *metastorev1.BlockMeta
}

// entomb brings a sweep's tombstone into a state, by the commands that lead there.
func entomb(t *testing.T, state string, ofPartition bool) entombed {
	e := newExchange(t, 1, [][]span{{{tenants, 0, 0}, {streams, 0, 0}}, {}}, clusterv1.MaxFormat)
	g := entombed{replica: e.groups[0].swept(), exchange: e, block: inPartition(10, 1, "acme", 3)}
	g.addAll(g.block)
	if ofPartition {
		g.expireAll(0)
	} else {
		g.formats = []uint32{clusterv1.TwelfthFormat} // This sweep adds no second tombstone for orphaned objects.
		g.expireAll(1 << 40)
		g.formats = newest
	}
	g.name = g.heldNames()[0]
	if state != "undoable" {
		g.must(raftlogv1.Kind_KIND_PURGE_RETAINED, &raftlogv1.DeleteTenant{Tenant: "acme"})
	}
	switch state {
	case "assigned", "final":
		job := &raftlogv1.CompactionJob{Name: "cleanup", Tombstones: []string{g.name}}
		g.decide(&raftlogv1.CompactionDecision{Create: []*raftlogv1.CompactionJob{job}}, raftlogv1.Result_STATUS_OK)
		if state == "final" {
			cancel := &raftlogv1.ControlCompaction{Action: raftlogv1.ControlCompaction_ACTION_CANCEL_JOB, Job: job.Name}
			g.must(raftlogv1.Kind_KIND_CONTROL_COMPACTION, cancel)
		}
	case "unconfirmed":
		g.deleteTenant("acme", 12*partitionMillis)
		g.reportDone(g.name)
	case "retrying":
		g.reportDone(g.name)
	}
	want(t, g.stateOf(g.name), state)
	return g
}

func (r *replica) stateOf(name string) string {
	state := "gone"
	r.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
		held, err := v.Tombstones.Get(name)
		if held != nil {
			state = held.State(v.LogTime).String()
		}
		return err
	}})
	return state
}

func (g entombed) effectOf(add *raftlogv1.Command) string {
	refused := g.apply(add).GetStatus() == raftlogv1.Result_STATUS_INVALID
	listed, gone := len(found(g.t, g.replica, "acme")) > 0, g.stateOf(g.name) == "gone"
	switch {
	case listed != gone:
		return "a lost or an orphaned object"
	case listed:
		return "cancels it"
	case refused:
		return "refused"
	}
	return "ignored"
}

// tombstoneEvents has a function for each column of the table, which returns the cell.
var tombstoneEvents = []func(entombed) string{
	func(g entombed) string { return g.effectOf(addCommand(g.block)) },
	func(g entombed) string { return g.effectOf(acceptCommand(transferOf(1, g.block))) },
	func(g entombed) string {
		if g.must(raftlogv1.Kind_KIND_UNDO_RETENTION, &raftlogv1.RetentionUndo{}); g.stateOf(g.name) == "gone" {
			return "withdrawn"
		}
		return "stays"
	},
	func(g entombed) string {
		m, target := &mover{}, g.exchange.groups[1]
		defer m.end(g.exchange)
		m.start(g.exchange, g.replica, target, g.status().Ranges[0])
		for !m.whole {
			m.sendWhole(g.exchange)
		}
		m.finish(g.exchange)
		want(g.t, g.stateOf(g.name), "gone")
		return target.stateOf(g.name)
	},
	func(g entombed) string {
		items, _ := g.saved()
		if slices.ContainsFunc(items, func(item *raftlogv1.Saved) bool { return item.GetTombstone() != nil }) {
			return "saved"
		}
		return "omitted"
	},
	func(g entombed) string { return g.restored().stateOf(g.name) },
}

func TestTombstoneStates(t *testing.T) {
	design, err := os.ReadFile("tombstones/DESIGN.md")
	if err != nil {
		t.Fatal(err)
	}
	states := map[string]bool{}
	for line := range strings.Lines(string(design)) {
		row := strings.Split(strings.Trim(line, "| \n"), " | ")
		if len(row) != 2+len(tombstoneEvents) || row[0] == "state" {
			continue
		}
		states[row[0]] = true
		t.Run(row[0]+" "+row[1], func(t *testing.T) {
			var cells []string
			for _, event := range tombstoneEvents {
				cells = append(cells, event(entomb(t, row[0], row[1] == "partition")))
			}
			want(t, strings.Join(cells, " | "), strings.Join(row[2:], " | "))
		})
	}
	want(t, len(states), int(raftlogv1.TombstoneRetrying)+1)
}
