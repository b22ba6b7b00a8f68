package backup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skerrydb/skerry/internal/retry"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	pinTimeout = 5 * time.Second
	// sessionRenewal is how often a backup renews its session on the nodes. Nodes end a session that has been idle for two minutes.
	sessionRenewal = 30 * time.Second
)

// errRetryable marks failures that may go away if the backup pins the groups' states again and retries.
var errRetryable = errors.New("the backup is incomplete")

// Cut is a consistent set of snapshots, one for each group. The nodes keep ("pin") these states until Close is called.
type Cut struct {
	Map *clusterv1.RangeMap
	// Lost lists the groups that are being recovered. For each such group, the cut uses the replica that has applied the most Raft
	// entries, even if that replica lacks the group's latest entries.
	Lost []uint64
	// States has the pinned state of each group, by group id. A lost group may have none.
	States map[uint64]*nodev1.PinnedGroup
	// Missing lists the ranges of lost groups that no pinned state covers.
	Missing []*clusterv1.RangeRef
	// Unread explains, by node id, why a voter of a lost group returned no state.
	Unread map[string]string

	// owned holds, for each group, the ranges for which its state is authoritative. saved holds those of them that go into the backup.
	owned, saved map[uint64][]*clusterv1.RangeRef

	// unreadable holds the replicas that the cut must skip. unpinned holds the voters of lost groups whose state could not be pinned.
	unreadable map[replicaName]unreadableReplica
	unpinned   []*nodev1.PinnedGroup

	at       time.Time
	reach    Reach
	session  string
	nodes    []string
	stop     context.CancelFunc
	renewing sync.WaitGroup
}

// NewCut pins the states of all data groups while the delivery of transfers is paused. If any lost groups are given, the backup
// includes only the ranges of those groups.
func NewCut(ctx context.Context, reach Reach, m *clusterv1.RangeMap, lost []uint64) (*Cut, error) {
	return newCut(ctx, reach, m, lost, nil)
}

func newCut(ctx context.Context, reach Reach, m *clusterv1.RangeMap, lost []uint64, unreadable map[replicaName]unreadableReplica) (*Cut, error) {
	c := &Cut{Map: m, Lost: lost, at: time.Now(), States: map[uint64]*nodev1.PinnedGroup{}, unreadable: unreadable, reach: reach, session: rand.Text()}
	ctx, c.stop = context.WithCancel(ctx)
	for _, node := range m.GetNodes() {
		if !node.Gone() {
			c.nodes = append(c.nodes, node.GetNodeId())
		}
	}
	_, away := c.pinAll(ctx, func(string) *nodev1.PinRequest { return &nodev1.PinRequest{Hold: true} })
	c.nodes = slices.DeleteFunc(c.nodes, func(node string) bool { return away[node] != nil })
	err := c.pinLiving(ctx, away)
	if err == nil && len(lost) > 0 {
		err = c.pinLost(ctx, away)
	}
	if err == nil {
		err = c.tile()
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	c.renewing.Go(func() {
		for ; ctx.Err() == nil; retry.Pause(ctx, sessionRenewal) {
			c.pinAll(ctx, func(string) *nodev1.PinRequest { return &nodev1.PinRequest{} }) // the first renewal also resumes the delivery of transfers
		}
	})
	return c, nil
}

// Close tells the nodes to release the pinned states.
func (c *Cut) Close() {
	c.stop()
	c.renewing.Wait()
	c.pinAll(context.Background(), func(string) *nodev1.PinRequest { return &nodev1.PinRequest{End: true} })
}

// pinAll sends a Pin request to all nodes in parallel. It returns the pinned states, and the error of each node that failed.
func (c *Cut) pinAll(ctx context.Context, request func(node string) *nodev1.PinRequest) (states []*nodev1.PinnedGroup, faults map[string]error) {
	var mu sync.Mutex
	var asking sync.WaitGroup
	faults = map[string]error{}
	for _, node := range c.nodes {
		r := request(node)
		r.NodeId, r.Session = node, c.session
		asking.Go(func() {
			answer, err := call(ctx, c.reach, pinTimeout, Node.Pin, r)
			mu.Lock()
			defer mu.Unlock()
			states = append(states, answer.GetGroups()...)
			if err != nil {
				faults[node] = err
			}
		})
	}
	asking.Wait()
	return states, faults
}

// suspect reports whether a comparison found that a node's replica differs from the majority.
func suspect(g *clusterv1.Group, node string) bool {
	return g.GetComparison().GetMajority() && slices.ContainsFunc(g.Differing(), func(d *clusterv1.Difference) bool { return d.GetNodeId() == node })
}

// pinLiving pins each group that is not lost on one of its voters, and tries the next voter if that fails.
func (c *Cut) pinLiving(ctx context.Context, away map[string]error) error {
	why := map[uint64]string{}
	for round := 0; ; round++ {
		wanted := map[string][]uint64{}
		for _, g := range c.Map.GetGroups() {
			id := g.GetGroupId()
			if id == clusterv1.DirectoryGroup || c.States[id] != nil || slices.Contains(c.Lost, id) {
				continue
			}
			var nodes []string
			for _, voter := range g.Voters() {
				node := voter.GetNodeId()
				if err := cmp.Or(c.unreadable[replicaName{id, node}].err, away[node]); err != nil {
					why[id] = cmp.Or(why[id], err.Error())
				} else if slices.Contains(c.nodes, node) && !suspect(g, node) {
					nodes = append(nodes, node)
				}
			}
			if round < len(nodes) {
				node := nodes[(int(id)+round)%len(nodes)]
				wanted[node] = append(wanted[node], id)
			} else if slices.ContainsFunc(c.Map.GetRanges(), func(r *clusterv1.Range) bool { return r.GetGroupId() == id }) {
				return &unreadError{id, cmp.Or(why[id], "none of its nodes responds")}
			}
		}
		if len(wanted) == 0 {
			return nil
		}
		states, _ := c.pinAll(ctx, func(node string) *nodev1.PinRequest { return &nodev1.PinRequest{Hold: true, GroupIds: wanted[node]} })
		for _, state := range states {
			why[state.GetGroupId()] = state.GetError()
			if state.GetError() == "" {
				c.States[state.GetGroupId()] = state
			}
		}
	}
}

// unreadError reports that a group which is not lost cannot be read. The group may be electing a leader, so the error is retryable.
type unreadError struct {
	group uint64
	why   string
}

func (e *unreadError) Error() string {
	return fmt.Sprintf("group %d cannot be read: %s; see: skerry doctor", e.group, e.why)
}

func (e *unreadError) Unwrap() error { return errRetryable }

// pinLost pins, for each group that has lost its majority, the replica that has applied the most Raft entries. That is safe without a quorum, because every
// applied entry was committed. A replica that is known to differ from the majority is used only as a last resort.
func (c *Cut) pinLost(ctx context.Context, away map[string]error) error {
	states, faults := c.pinAll(ctx, func(string) *nodev1.PinRequest { return &nodev1.PinRequest{Hold: true, Stale: true, GroupIds: c.Lost} })
	if len(c.nodes) == 0 {
		return errors.New("no node responds, or none runs a release that supports backups")
	}
	slices.SortFunc(states, func(a, b *nodev1.PinnedGroup) int { return cmp.Compare(b.GetApplied(), a.GetApplied()) })
	c.Unread = map[string]string{}
	for _, g := range c.Map.GetGroups() {
		id, votes := g.GetGroupId(), map[string]bool{}
		for _, voter := range g.Voters() {
			node := voter.GetNodeId()
			votes[node] = true
			if away[node] != nil && slices.Contains(c.Lost, id) {
				c.Unread[node] = away[node].Error()
			}
		}
		for _, state := range states {
			switch node, best := state.GetNodeId(), c.States[id]; {
			case state.GetGroupId() != id, c.unreadable[replicaName{id, node}].err != nil:
			case state.GetError() != "" && votes[node]:
				c.Unread[node] = fmt.Sprintf("group %d: %s", id, state.GetError())
				c.unpinned = append(c.unpinned, state)
			case state.GetApplied() > 0 && (best == nil || suspect(g, best.GetNodeId())):
				c.States[id] = state
			}
		}
	}
	return errors.Join(slices.Collect(maps.Values(faults))...)
}

// tile decides which pinned state is authoritative for each part of the hash space. If a range moved while the groups were being
// pinned, two states contain it, and the one with the higher range epoch wins.
func (c *Cut) tile() error {
	m, err := clusterv1.NewMap(c.Map)
	if err != nil {
		return err
	}
	c.owned, c.saved = map[uint64][]*clusterv1.RangeRef{}, map[uint64][]*clusterv1.RangeRef{}
	for _, keyspace := range []clusterv1.Keyspace{ofTenants, ofStreams} {
		starts, owners := c.claims(keyspace, m.Ranges(keyspace))
		for i, owner := range owners {
			span := &clusterv1.RangeRef{Keyspace: keyspace, Lo: starts[i], Hi: starts[(i+1)%len(starts)]}
			group, named := owner.GetGroupId(), m.Lookup(keyspace, starts[i]).GetGroupId()
			switch lost := slices.Contains(c.Lost, named); {
			case owner == nil && lost:
				c.Missing = append(c.Missing, span)
				continue
			case owner == nil:
				return &unreadError{named, "the group does not currently own all of the ranges that the range map lists for this group"}
			case lost || len(c.Lost) == 0:
				c.saved[group] = append(c.saved[group], span)
			}
			c.owned[group] = append(c.owned[group], span)
		}
	}
	return nil
}

// claims splits a keyspace at every range boundary that occurs in the cluster map or in a pinned state. For each piece it returns
// the start position and the owning range. That is the pinned range with the highest epoch, or nil if no pinned state covers the
// piece.
func (c *Cut) claims(keyspace clusterv1.Keyspace, named []*clusterv1.Range) (starts []uint64, owners []*clusterv1.Range) {
	var held []*clusterv1.Range
	for _, state := range c.States {
		held = append(held, state.GetRanges()...)
	}
	held = slices.DeleteFunc(held, func(r *clusterv1.Range) bool { return r.GetKeyspace() != keyspace })
	for _, r := range slices.Concat(named, held) {
		starts = append(starts, r.GetLo(), r.GetHi())
	}
	starts = slices.Compact(slices.Sorted(slices.Values(starts)))
	owners = make([]*clusterv1.Range, len(starts))
	for _, r := range held {
		for i, _ := slices.BinarySearch(starts, r.GetLo()); i < len(starts) && r.Contains(starts[i]); i++ {
			if r.GetEpoch() > owners[i].GetEpoch() {
				owners[i] = r
			}
		}
	}
	return starts, owners
}
