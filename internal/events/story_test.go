package events

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// parse reads events from lines of the form "SECOND | SOURCE | KIND NAME | TEXT | FIELD=VALUE | $NAME=VALUE | ...".
// The name is optional, and $ marks one of the event's Values.
func parse(t *testing.T, text string) *nodev1.ListEventsResponse {
	t.Helper()
	response := &nodev1.ListEventsResponse{NodeNames: map[string]string{"id-a": "alpha", "id-b": "beta", "id-c": "gamma"}}
	for line := range strings.Lines(strings.TrimSpace(text)) {
		parts := strings.Split(strings.TrimSpace(line), " | ")
		at, err := time.ParseDuration(parts[0] + "s")
		if err != nil {
			t.Fatal(err)
		}
		e := &nodev1.Event{At: int64(at), Id: line, Source: parts[1], Text: parts[3], Fields: Values{}, Values: Values{}}
		e.Kind, e.Name, _ = strings.Cut(parts[2], " ")
		for _, field := range parts[4:] {
			name, value, _ := strings.Cut(field, "=")
			if name, isValue := strings.CutPrefix(name, "$"); isValue {
				e.Values[name] = value
			} else {
				e.Fields[name] = value
			}
		}
		response.Events = append(response.Events, e)
	}
	return response
}

func sentences(lines []*Line) (texts []string) {
	for _, l := range lines {
		texts = append(texts, strings.TrimSpace(l.Level+" "+l.Text))
	}
	return texts
}

func TestTell(t *testing.T) {
	for name, c := range map[string]struct{ events, want string }{
		"a new cluster": {`
			1 | id-a | process started | starting | version=1
			1 | id-b | process started | starting | version=1
			2 | id-b | layout joined | the node is part of a cluster now
			2 | id-a | layout joined | the node is part of a cluster now
			3 | id-a | election elected | this node was elected the group's leader | group=1 | term=2
			4 | router 10.0.0.9:1 | process started | starting | version=1
			5 | id-a | data routine | made a backup | blocks=3`, `
			Nodes beta, alpha joined the cluster.
			Router 10.0.0.9:1 started, with version 1.`},
		"a crash": {`
			10 | id-c | process crashed | the process ended without a shutdown: it crashed or was killed, or its machine failed
			11 | id-a | election elected | this node was elected the group's leader | group=10 | term=3
			11 | id-a | election elected | this node was elected the group's leader | group=2 | term=3
			12 | id-b | election elected | this node was elected the group's leader | group=2 | term=4
			12 | id-a | layout leader-transfer | the controller completed a step: transfer leader, group 2, replica 4, node id-b: node id-a leads more | $groups=2 | $nodes=id-b
			25 | id-a | warning raft-unreachable | a node cannot be reached by Raft, retrying | address=gamma:1 | error=refused
			30 | id-a | finding finding-warning | node-silent: node id-c | state=warning | cause=no report | $code=node-silent | $subject=node id-c
			30 | id-a | finding finding-critical | no-quorum: group 3 | state=critical | cause=1 of 3 | $code=no-quorum | $subject=group 3
			40 | id-c | process started | starting | version=1
			50 | id-a | finding finding-gone | node-silent: node id-c | state=gone | $code=node-silent | $subject=node id-c`, `
			warning Node gamma crashed or was killed, or its machine failed.
			Groups 2, 10 elected a new leader, on node alpha.
			warning Node alpha could not reach the Raft port gamma:1.
			warning Doctor found node-silent for node gamma: no report.
			critical Doctor found no-quorum for group 3: 1 of 3.
			Node gamma started, with version 1.
			resolved Doctor no longer finds node-silent for node gamma.`},
		"a routine restart": {`
			0.5 | id-a | layout joined | the node is part of a cluster now
			1 | id-a | process stopped | stopping | at_most=30s
			2 | id-b | election elected | this node was elected the group's leader | group=2 | term=3
			4 | id-a | process started | starting | version=2
			30 | id-a | election elected | this node was elected the group's leader | group=2 | term=4`, `
			Node alpha joined the cluster.
			Node alpha was shut down.
			Node alpha started, with version 2.
			Group 2 elected a new leader, on node alpha.`},
		"a rebalance": {`
			1 | id-a | operator change-made | rebalance | who=al | request={"action":"ACTION_START"} | response={"rebalance_id":4}
			1 | id-a | layout rebalance-started | rebalance 4 has started | $id=4
			2 | id-a | layout replica-added | the controller completed a step: add replica, group 2, node id-b: it is light | $groups=2 | $nodes=id-b | $cause=it is light
			2 | id-a | layout replica-added | the controller completed a step: add replica, group 3, node id-b: it is light | $groups=3 | $nodes=id-b | $cause=it is light
			3 | id-a | layout routine | the controller completed a step: remove replica, group 2, replica 5, node id-a: it has left
			4 | id-a | layout routine | operation 1, a split in group 5, has started | who=rebalance 4
			4 | id-a | layout routine | operation 1, a split in group 5, has ended | rebalance=4 | state=done
			5 | id-a | layout | operation 2, a split in group 5, has ended | rebalance=4 | state=failed | error=full
			6 | id-a | layout rebalance-ended | rebalance 4 was stopped | why=it failed
			7 | id-a | layout operation-done | operation 3, a move in group 5 to group 2, has ended | state=done | $items=a move in group 5 to group 2`, `
			Rebalance 4 was started by al.
			Groups 2, 3 got new replicas on node beta (first reason: it is light).
			warning Node alpha reported: operation 2, a split in group 5, has ended: error full, rebalance 4, state failed.
			Rebalance 4 was stopped, with the reason "it failed".
			The cluster completed a move in group 5 to group 2.`},
		"stopped rebalances, one without its operator's name": {`
			1 | id-a | layout rebalance-stopped | rebalance 4 was stopped | who=al | why=enough | $id=4
			2 | id-a | layout rebalance-stopped | rebalance 5 was stopped | $id=5`, `
			Rebalance 4 was stopped by al, with the reason "enough".
			Rebalance 5 was stopped.`},
		"changes": {`
			1 | id-a | operator change-made | change settings | who=al | request={"keep":3} | response={"steps":["a becomes \"1\"","b is off"],"v":"2"}
			2 | id-a | operator change-made | change settings | response={"steps":["a becomes 1","b is cut o…
			3 | id-a | operator change-made | RemoveBlocks | request={"actor":"al","block_ids":["x","y"],"more":{"shard":3}}
			4 | id-a | operator request-failed | delete tenant "t" (failed) | error=Unavailable: no leader | request={"tenant_id":"t"} | $text=delete tenant "t"
			5 | id-a | operator change-made | set node state | request={"node_id":"id-b","state":"NODE_STATE_DRAINING"} | response={"steps":["ok"]}
			6 | id-a | operator change-made | compaction pause | request={"action":"ACTION_PAUSE"}`, `
			A change was made by al: change settings (a becomes "1"; b is off).
			A change was made: change settings (a becomes 1).
			A change was made: RemoveBlocks (block ids "x","y", shard 3).
			A request failed: delete tenant "t": Unavailable: no leader.
			A change was made: set node state (node "beta", state draining).
			A change was made: compaction pause.`},
		"users' text stays text": {`
			1 | id-a | operator change-made | delete tenant "$nodes (failed): error " | why=$who asked id-a
			2 | id-a | operator change-made | rebalance | why="ACTION_START" "rebalance_id":1 | request={"action":"ACTION_STOP"}`, `
			A change was made: delete tenant "$nodes (failed): error ", with the reason "$who asked id-a".
			A change was made: rebalance (action stop), with the reason "\"ACTION_START\" \"rebalance_id\":1".`},
		"different errors, and changes of the data": {`
			1 | id-a | warning | a backup failed | error=timeout after 3s
			2 | id-b | warning | a backup failed | error=timeout after 4s
			3 | id-b | warning | a backup failed | error=access denied
			4 | id-a | data blocks-forgotten | ForgetBlocks | who=al
			5 | skerry restore | data | restored a backup`, `
			warning Nodes beta, alpha reported: a backup failed: error timeout after 3s (2 events until 1970-01-01 00:00:02 UTC).
			warning Node beta reported: a backup failed: error access denied.
			Blocks were taken out of the index by al.
			Skerry restore reported: restored a backup.`},
		// Invariant problems-are-told.
		"problems and unknown events": {`
			1 | id-a | warning | the disk is full
			2 | id-b | warning | the disk is full
			3 | id-a | warning | replicas differ | group=2
			3 | id-a | warning | replicas differ | group=3
			4 | id-a | data | Pin (failed) | error=no
			5 | id-a | process | exiting because of a fatal error | error=disk
			6 | id-a | future | something new
			10 | id-a | election leader-lost | this node has known no leader of the group for 5 s | group=2
			11 | id-a | election leader-back | the group has a leader again | group=2
			16 | id-a | election leader-lost | this node has known no leader of the group for 5 s | group=2`, `
			warning Nodes beta, alpha reported: the disk is full (2 events until 1970-01-01 00:00:02 UTC).
			warning Node alpha reported: replicas differ: group 2.
			warning Node alpha reported: replicas differ: group 3.
			warning Node alpha reported: Pin (failed): error no.
			warning Node alpha reported: exiting because of a fatal error: error disk.
			Node alpha reported: something new.
			warning Group 2 had no leader for 5 s, as seen by node alpha.
			resolved Group 2 had a leader again, as seen by node alpha.
			warning Group 2 had no leader for 5 s, as seen by node alpha.`},
	} {
		got := strings.Join(sentences(Tell(parse(t, c.events), nil)), "\n")
		if want := strings.TrimSpace(strings.ReplaceAll(c.want, "\t", "")); got != want {
			t.Errorf("%s: got:\n%s\nwant:\n%s", name, got, want)
		}
	}
}

func TestFiltersKeepPlannedElectionsRoutine(t *testing.T) {
	list := func(request *nodev1.ListEventsRequest) (*nodev1.ListEventsResponse, error) {
		page := parse(t, `
			1 | id-a | process stopped | stopping
			2 | id-b | election elected | this node was elected the group's leader | group=2 | term=3
			30 | id-a | election elected | this node was elected the group's leader | group=2 | term=4`)
		page.Events = slices.DeleteFunc(page.Events, func(e *nodev1.Event) bool { return !request.Matches(e) })
		return page, nil
	}
	for _, request := range []*nodev1.ListEventsRequest{{Kind: "election"}, {GroupId: 2}} {
		l, err := Read(list, request, false, nil)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := strings.Join(sentences(l.Lines), " "), "Group 2 elected a new leader, on node alpha."; got != want {
			t.Errorf("%v: got %q, want %q", request, got, want)
		}
	}
}

func TestRoutineEventsDoNotUseUpTheLimit(t *testing.T) {
	stored := parse(t, "1 | id-a | warning | first\n2 | id-a | warning | second\n3 | id-a | warning | third")
	for i := range 20 {
		stored.Events = append(stored.Events, &nodev1.Event{At: int64(time.Minute) + int64(i), Id: fmt.Sprint(i), Kind: "data", Name: string(Routine)})
	}
	calls, failFrom := 0, 100
	list := func(request *nodev1.ListEventsRequest) (*nodev1.ListEventsResponse, error) {
		if calls++; calls >= failFrom {
			return nil, errors.New("down")
		}
		page := &nodev1.ListEventsResponse{NodeNames: stored.NodeNames}
		unwanted := func(e *nodev1.Event) bool { return !request.Matches(e) }
		page.Events = slices.DeleteFunc(slices.Clone(stored.Events), unwanted)
		page.KeepNewest(min(request.Most(), 8))
		return page, nil
	}
	check := func(request *nodev1.ListEventsRequest, told map[string]int64, want string, truncated bool) {
		t.Helper()
		calls = 0
		l, err := Read(list, request, false, told)
		if err != nil {
			t.Fatal(err)
		}
		got := strings.ReplaceAll(strings.Join(sentences(l.Lines), ""), "warning Node alpha reported: ", "")
		if got != want || l.Truncated != truncated {
			t.Errorf("%v: got %q, truncated %v", request, got, l.Truncated)
		}
	}
	check(&nodev1.ListEventsRequest{Limit: 3}, nil, "first.second.third.", false)
	check(&nodev1.ListEventsRequest{Limit: 2}, nil, "second.third.", true)
	check(&nodev1.ListEventsRequest{Until: int64(2 * time.Second)}, nil, "first.second.", false)
	check(&nodev1.ListEventsRequest{}, map[string]int64{stored.Events[0].Id: 1}, "second.third.", false)
	failFrom = 2
	check(&nodev1.ListEventsRequest{}, nil, "", true)
	failFrom = 100
	if l, err := Read(list, &nodev1.ListEventsRequest{Until: int64(time.Minute) + 13}, true, nil); err != nil || l.Events[7].Id != "13" {
		t.Errorf("all events until a time: %v, %v", l, err)
	}
}

func TestStoredEventsUntilATime(t *testing.T) {
	h := kept(t.TempDir())
	for _, e := range parse(t, "1 | id-a | warning | first\n2 | id-a | warning | second\n3 | id-a | warning | third").Events {
		if err := h.Record(e); err != nil {
			t.Fatal(err)
		}
	}
	if got := listed(t, h, &nodev1.ListEventsRequest{Until: int64(2 * time.Second), Limit: 1}); got != "second" {
		t.Errorf("got %q", got)
	}
}

func TestNamedEventsSurviveRewording(t *testing.T) {
	added := Layout.New(ReplicaAdded, "some new words", Values{"groups": "2", "nodes": "b", "cause": "it is light"})
	lookalike := Process.New(General, "stopping a scan", nil)
	later := Warning.New("of-a-later-release", "something new", nil)
	response := &nodev1.ListEventsResponse{Events: []*nodev1.Event{added, lookalike, later}}
	for _, e := range response.Events {
		e.Source = "a"
	}
	want := []string{
		"Group 2 got new replicas on node b (first reason: it is light).",
		"Node a reported: stopping a scan.",
		"warning Node a reported: something new.",
	}
	if got := sentences(Tell(response, nil)); !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}
