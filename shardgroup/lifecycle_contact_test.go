package shardgroup_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/transport"
)

// lossyLink is a function that selects, by target, which Raft traffic is dropped.
type lossyLink func(target string) bool

func (drops lossyLink) Outgoing(_ context.Context, target string, _ transport.Traffic) error {
	if drops(target) {
		return transport.ErrDrop
	}
	return nil
}

// A node keeps sending heartbeats to the directory while its incoming or outgoing Raft messages are lost. It counts as missing
// in both cases, and as present again when the messages get through.
func TestNodeOutsideOfRaft(t *testing.T) {
	t.Parallel() // the test spends most of its time waiting
	var toC, fromC atomic.Bool
	f, addressOfC := newCrew(t), freeAddress(t)
	f.change = func(o *shardgroup.Options) {
		link := lossyLink(func(target string) bool { return target == addressOfC && toC.Load() })
		if o.APIAddress == "c" {
			o.RaftAddress, link = addressOfC, func(string) bool { return fromC.Load() }
		}
		factory, err := transport.NewFactory(transport.Options{Fault: link}, zap.NewNop(), prometheus.NewRegistry())
		if err != nil {
			t.Fatal(err)
		}
		o.Transport = factory
	}
	groups := len(f.found("a", "b", "c").GetGroups())
	a, c := f.node("a").ID(), f.node("c").ID()
	drain := func(node string) error {
		_, err := f.operate(&nodev1.OperateRequest{DryRun: true, Action: &nodev1.OperateRequest_SetNodeState{
			SetNodeState: &raftlogv1.SetNodeState{NodeId: node, State: clusterv1.NodeState_NODE_STATE_DRAINING}}})
		return err
	}
	refusedForC := func(err error) bool {
		return err != nil && strings.Contains(err.Error(), c+" does not respond to Raft messages from the group's leader")
	}
	for _, cut := range []*atomic.Bool{&toC, &fromC} {
		cut.Store(true)
		await(t, "the finding, and all groups of the node", func() bool {
			state := f.state()
			found := slices.ContainsFunc(state.GetFindings(), func(f *nodev1.Finding) bool {
				return f.GetCode() == "raft-unreachable" && f.GetSubject() == "node "+c
			})
			return found && slices.ContainsFunc(state.GetNodes(), func(n *nodev1.NodeLiveness) bool {
				return n.GetNodeId() == c && n.GetAlive() && len(n.GetCutOffGroups()) == groups
			})
		})
		await(t, "the refusal to drain another node", func() bool {
			err := drain(a)
			if err == nil {
				t.Fatal("another node may be drained")
			}
			return refusedForC(err) // during an election the request fails for other reasons
		})
		await(t, "the refusal to let the node lead", func() bool {
			_, err := f.operate(&nodev1.OperateRequest{DryRun: true, Action: &nodev1.OperateRequest_TransferLeader{
				TransferLeader: &nodev1.TransferLeaderAction{GroupId: 2, NodeId: c}}})
			return refusedForC(err)
		})
		await(t, "that the node itself may be drained", func() bool { return drain(c) == nil })
		cut.Store(false)
		await(t, "that the node counts again", func() bool { return drain(a) == nil })
	}
}
