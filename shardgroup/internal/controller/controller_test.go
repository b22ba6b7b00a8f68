package controller

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skerrydb/skerry/planner/placement"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// A hung node delays only its own steps.
func TestStepsAreIndependent(t *testing.T) {
	c := &Controller{running: map[work]underway{}, wake: make(chan struct{}, 1)}
	ctx, cancel := context.WithCancel(t.Context())
	hang := func(ctx context.Context) bool {
		<-ctx.Done()
		return false
	}
	for group := range uint64(brief.perNode) {
		c.launch(ctx, brief, work{group: 100 + group}, "hangs", hang)
	}
	begun := make(chan string, 8)
	step := func(what string) func(context.Context) bool {
		return func(context.Context) bool {
			begun <- what
			return true
		}
	}
	c.launch(ctx, brief, work{group: 2}, "hangs", step("one too many on a node"))
	c.launch(ctx, brief, work{group: 100}, "well", step("a second one for a group"))
	c.launch(ctx, brief, work{group: 1}, "well", step("the directory's before the others"))
	c.launch(ctx, brief, work{group: 3}, "well", step("another node's"))
	<-c.wake
	cancel()
	c.steps.Wait()
	c.launch(t.Context(), brief, work{group: 1}, "well", step("the directory's"))
	c.steps.Wait()
	close(begun)
	var all []string
	for what := range begun {
		all = append(all, what)
	}
	if len(all) != 2 || all[0] != "another node's" || all[1] != "the directory's" {
		t.Errorf("steps taken: %q", all)
	}
	if len(c.running) != 0 {
		t.Errorf("steps under way: %v", c.running)
	}
}

// After a leadership transfer is requested, the group is left alone until a new leader is reported or the timeout passes.
func TestHandoversSettle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leadBy := func(nodeID string, term uint64) placement.NodeView {
			return placement.NodeView{Report: &nodev1.NodeReport{Replicas: []*nodev1.GroupReplica{
				{GroupId: 2, ReplicaId: uint64(nodeID[0]), LeaderReplicaId: uint64(nodeID[0]), Term: term}}}}
		}
		picture := placement.Picture{Nodes: map[string]placement.NodeView{"x": leadBy("x", 7)}}
		action := placement.Action{Kind: placement.TransferLeader, Group: 2}
		c := &Controller{transfers: map[uint64]transfer{2: transfer{}.next("x", transferTimeout)}}
		if !c.settling(picture, action) || !c.settling(placement.Picture{}, action) {
			t.Error("it is not known yet")
		}
		picture.Nodes["y"] = leadBy("y", 8)
		if c.settling(picture, action) {
			t.Error("another one leads")
		}
		delete(picture.Nodes, "y")
		c.transfers[2] = transfer{}.next("x", transferTimeout)
		for timeout := transferTimeout; timeout < time.Minute; timeout *= 2 {
			time.Sleep(timeout)
			if !c.settling(picture, action) {
				t.Errorf("it is asked again after %v", timeout)
			}
			time.Sleep(time.Nanosecond)
			if c.settling(picture, action) {
				t.Errorf("it was asked more than %v ago", timeout)
			}
			c.transfers[2] = c.transfers[2].next("x", transferTimeout)
		}
	})
}

// Range copies are slow. Short steps must not wait for a copy, and neither must a transfer of the directory's leadership. Each node
// runs only a few copies at a time.
func TestLastingStepsHoldUpNothing(t *testing.T) {
	c := &Controller{running: map[work]underway{}, wake: make(chan struct{}, 1)}
	ctx, cancel := context.WithCancel(t.Context())
	copies := make(chan uint64, 8)
	for operation := range uint64(lasting.perNode + 1) {
		c.launch(ctx, lasting, work{operation: 1 + operation}, "x", func(ctx context.Context) bool {
			copies <- operation
			<-ctx.Done()
			return false
		})
	}
	for _, w := range []work{{group: 7}, {group: 1}, {operation: 1, beside: true}} {
		taken := make(chan struct{})
		c.launch(ctx, brief, w, "x", func(context.Context) bool {
			close(taken)
			return true
		})
		select {
		case <-taken:
		case <-time.After(10 * time.Second):
			t.Fatalf("%v waits", w)
		}
		for ; c.underway(w); <-c.wake { // wait until the step has ended before launching the next
		}
	}
	cancel()
	c.steps.Wait()
	if len(copies) != lasting.perNode {
		t.Errorf("%d copies at once, want %d", len(copies), lasting.perNode)
	}
}

func (c *Controller) underway(w work) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, runs := c.running[w]
	return runs
}
