package placement

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/skerrydb/skerry/internal/words"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// Kind is the type of an Action.
type Kind uint8

// These actions change the directory's records.
const (
	// AddReplica adds a LEARNER replica of the group on the node. The directory chooses the replica's id.
	AddReplica Kind = iota + 1
	// SetRole changes the role of a replica.
	SetRole
	// RemoveReplica removes the record of a replica that is no longer a Raft member.
	RemoveReplica
	// ActivateGroup marks a new group as active, once the group has been initialised.
	ActivateGroup
	// RemoveNode sets a node's state to REMOVED.
	RemoveNode
	// GiveUpNode sets a node's state to LOST.
	GiveUpNode
)

// These actions change a Raft group. Membership changes carry the node and the ConfigID.
const (
	// RaftAddLearner adds the replica to the Raft group as a non-voting member.
	RaftAddLearner Kind = iota + 20
	// RaftPromote promotes a learner to a voter.
	RaftPromote
	// RaftRemove permanently removes the replica from the Raft group.
	RaftRemove
	// TransferLeader asks the leader to transfer leadership to the replica.
	TransferLeader
)

var kinds = map[Kind]string{
	AddReplica: "add replica", SetRole: "set role", RemoveReplica: "remove replica", ActivateGroup: "activate group", RemoveNode: "remove node",
	GiveUpNode:     "give up node",
	RaftAddLearner: "raft add learner", RaftPromote: "raft promote", RaftRemove: "raft remove", TransferLeader: "transfer leader",
}

// String returns a readable name of the kind.
func (k Kind) String() string {
	return cmp.Or(kinds[k], fmt.Sprintf("unknown kind %d", uint8(k)))
}

// Action is one step to take now. Fields that a kind does not need are zero.
type Action struct {
	Kind           Kind
	Group, Replica uint64
	// Node is the id of the replica's node.
	Node string
	// ConfigID identifies the version of the group's membership that a Raft change is based on. If the membership has changed since,
	// the action must be rejected.
	ConfigID uint64
	// Role is the new role, for SetRole.
	Role clusterv1.ReplicaRole
	// Reason explains the action to operators.
	Reason string
}

// String prints the action with its reason.
func (a Action) String() string {
	var b strings.Builder
	b.WriteString(a.Kind.String())
	if a.Group != 0 {
		fmt.Fprintf(&b, ", group %d", a.Group)
	}
	if a.Replica != 0 {
		fmt.Fprintf(&b, ", replica %d", a.Replica)
	}
	if a.Node != "" {
		fmt.Fprintf(&b, ", node %s", a.Node)
	}
	if a.Role != 0 {
		fmt.Fprintf(&b, ", %s", roleName(a.Role))
	}
	fmt.Fprintf(&b, ": %s", a.Reason)
	return b.String()
}

func roleName(r clusterv1.ReplicaRole) string {
	return strings.TrimPrefix(r.String(), "REPLICA_ROLE_")
}

func stateName(s clusterv1.NodeState) string { return strings.TrimPrefix(s.String(), "NODE_STATE_") }

// idsMax is the maximum number of group ids listed in one message.
const idsMax = 8

func count(n int, what string) string { return words.Count(n, what) }

func are(n int, what string) string {
	if n == 1 {
		return count(n, what) + " is"
	}
	return count(n, what) + " are"
}

// have returns the start of a sentence, such as "group 2 has" or "groups 2, 3 have".
func have(groups []uint64) string {
	if len(groups) > 1 {
		return named(groups) + " have"
	}
	return named(groups) + " has"
}

// named formats a list of group ids for a message. It lists at most idsMax of them.
func named(groups []uint64) string {
	out := "group"
	if len(groups) > 1 {
		out = "groups"
	}
	for i, id := range groups {
		switch {
		case i == idsMax:
			return fmt.Sprintf("%s and %d more", out, len(groups)-i)
		case i > 0:
			out += ","
		}
		out += fmt.Sprintf(" %d", id)
		if id == DirectoryGroup {
			out += " (the directory group)"
		}
	}
	return out
}

func survive(failures int) string {
	if failures == 0 {
		return "no failure can be tolerated"
	}
	return count(failures, "failure") + " can be tolerated"
}
