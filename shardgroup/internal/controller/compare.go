package controller

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

const (
	// digestBeats is how many heartbeat intervals a replica's digest (checksum) may make no progress before it is abandoned. A replica that installs a
	// snapshot may skip the log entry at which the digest is to be computed, and would then never start it.
	digestBeats = 30
	// compareAgainBeats is the number of heartbeats after which a failed comparison is retried.
	compareAgainBeats = 30
)

// compareReplicas compares the replicas of each group that is due, one group at a time, until the leadership ends.
func (c *Controller) compareReplicas(ctx context.Context) {
	notBefore := map[uint64]time.Time{}
	for ctx.Err() == nil {
		picture, group := c.nextComparison(ctx, notBefore)
		if group == nil {
			loops.Pause(ctx, c.options.HeartbeatInterval)
			continue
		}
		id := group.GetGroupId()
		err := c.compare(ctx, group, picture.Map.GetCluster().GetComparisons())
		if ctx.Err() == nil && !c.count("compare replicas", fmt.Sprint(id), fmt.Sprintf("compare the replicas of group %d", id), err) {
			notBefore[id] = time.Now().Add(compareAgainBeats * c.options.HeartbeatInterval)
		}
	}
}

// nextComparison returns the fully replicated group whose comparison is most overdue, or nil. If an earlier comparison found a differing replica that is due
// for replacement, it takes that step instead, and returns nil.
func (c *Controller) nextComparison(ctx context.Context, notBefore map[uint64]time.Time) (p placement.Picture, next *clusterv1.Group) {
	p, _, err := c.picture()
	if err != nil {
		return p, nil
	}
	if action, due := placement.Replacement(p, c.placement()); due {
		_, err := c.act(ctx, p, action, p.Map.GetCluster().GetMapVersion())
		c.taken(action, err)
		return p, nil
	}
	due := map[uint64]*clusterv1.Group{}
	for _, g := range p.Map.GetGroups() {
		if placement.ComparisonDue(p, g) && time.Now().After(notBefore[g.GetGroupId()]) {
			due[g.GetGroupId()] = g
		}
	}
	if len(due) == 0 {
		return p, nil
	}
	for _, health := range placement.Judge(p, c.placement()).Groups {
		if g := due[health.ID]; g != nil && health.Complete() && (next == nil || g.GetComparison().GetAt() < next.GetComparison().GetAt()) {
			next = g
		}
	}
	return p, next
}

// compare checks whether a group's voters have the same state at the same log entry, and records the result in the directory.
func (c *Controller) compare(ctx context.Context, group *clusterv1.Group, round uint64) error {
	started := time.Now()
	answers, err := c.digests(ctx, group)
	if err != nil {
		return err
	}
	record := &clusterv1.Comparison{Round: round, Index: answers[0].GetIndex(), Replicas: uint32(len(answers))}
	var digests []map[string][]byte
	for _, answer := range answers {
		if answer.GetIndex() != record.Index {
			return fmt.Errorf("cannot compare the replicas: they applied the command that starts the comparison at different Raft indexes, %d and %d",
				record.Index, answer.GetIndex())
		}
		record.Bytes, record.Work, digests = max(record.Bytes, answer.GetBytes()), max(record.Work, answer.GetWork()), append(digests, answer.GetTables())
	}
	record.Differences, record.Majority = placement.Differences(group.Voters(), digests)
	for _, d := range record.Differences {
		at := slices.IndexFunc(group.Voters(), func(r *clusterv1.Replica) bool { return r.GetReplicaId() == d.GetReplicaId() })
		if tables := markUnreadable(d, digests[at]); len(tables) > 0 {
			c.log.Error("a replica is unreadable: check the node's disk", zap.Uint64("group", group.GetGroupId()),
				zap.String("replica_node", d.GetNodeId()), zap.Strings("tables", tables), zap.Time("comparison_started", started))
		}
	}
	if conflicting(digests) {
		c.log.Error("replicas differ", zap.Uint64("group", group.GetGroupId()), zap.Uint64("entry", record.Index),
			zap.String("where", clusterv1.DescribeDifferences(record.Differences)), zap.Bool("majority_agrees", record.Majority))
	}
	if len(group.Differing()) == 0 {
		record.Replaced = group.GetComparison().GetDifferences()
	}
	_, _, err = Change(ctx, c.group, raft.NewRequestID(), &raftlogv1.DirectoryChange{Actor: "controller", Change: &raftlogv1.DirectoryChange_RecordComparison{
		RecordComparison: &raftlogv1.RecordComparison{GroupId: group.GetGroupId(), Comparison: record},
	}})
	return err
}

// unreadable reports whether a replica has no checksum for a table because a disk read failed.
func unreadable(digests map[string][]byte, table string) bool {
	digest, listed := digests[table]
	_, incomplete := digests[statemachine.UnlistedTables]
	return len(digest) == 0 && (listed || incomplete)
}

// markUnreadable marks the tables of a difference that the replica could not read, and returns their names.
func markUnreadable(d *clusterv1.Difference, digests map[string][]byte) (tables []string) {
	for i, table := range d.GetTables() {
		if unreadable(digests, table) {
			tables = append(tables, table)
			d.Tables[i] += placement.UnreadableSuffix
		}
	}
	return tables
}

// conflicting reports whether two replicas could both read a table, and found different rows in it.
func conflicting(digests []map[string][]byte) bool {
	for _, one := range digests {
		for _, other := range digests {
			for table, digest := range one {
				if !unreadable(one, table) && !unreadable(other, table) && !bytes.Equal(digest, other[table]) {
					return true
				}
			}
		}
	}
	return false
}

// digests returns a checksum of each voter's state at the same log entry. It tells all voters to wait for an entry with a random id (the mark), has the last
// voter propose that entry, and then polls the voters until all are done.
func (c *Controller) digests(ctx context.Context, group *clusterv1.Group) ([]*nodev1.DigestReplicaResponse, error) {
	voters, mark := group.Voters(), raft.NewRequestID()
	answers, advanced := make([]*nodev1.DigestReplicaResponse, len(voters)), make([]time.Time, len(voters))
	for pause := 10 * time.Millisecond; ctx.Err() == nil; pause = min(2*pause, c.options.HeartbeatInterval) {
		for i, voter := range voters {
			if answers[i].GetDone() {
				continue
			}
			first := answers[i] == nil
			answer, err := c.digest(ctx, voter.GetNodeId(), &nodev1.DigestReplicaRequest{GroupId: group.GetGroupId(), Mark: mark, Propose: first && i == len(voters)-1})
			switch {
			case err != nil && first:
				return nil, fmt.Errorf("node %s: %w", voter.GetNodeId(), err)
			case err == nil && (first || answer.GetDone() || answer.GetBytes() > answers[i].GetBytes()):
				answers[i], advanced[i] = answer, time.Now()
			case time.Since(advanced[i]) > digestBeats*c.options.HeartbeatInterval:
				return nil, fmt.Errorf("node %s is making no progress in computing the digest of its replica", voter.GetNodeId())
			}
		}
		if !slices.ContainsFunc(answers, func(a *nodev1.DigestReplicaResponse) bool { return !a.GetDone() }) {
			return answers, nil
		}
		loops.Pause(ctx, pause)
	}
	return nil, ctx.Err()
}

func (c *Controller) digest(ctx context.Context, nodeID string, request *nodev1.DigestReplicaRequest) (*nodev1.DigestReplicaResponse, error) {
	node, err := c.node(nodeID)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, c.stretch(raft.ProposalTimeout))
	defer cancel()
	return node.DigestReplica(ctx, request)
}
