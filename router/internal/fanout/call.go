package fanout

// Call is a kind of request to a group, with the rules for sending it.
type Call struct {
	// Name labels metrics, traces and log lines.
	Name   string
	target target
	// once forbids abandoning a slow attempt to try another replica, because the result of the abandoned attempt would be lost.
	once bool
	// persists makes the router retry a read that overloaded replicas refuse until the timeout, as it does for writes.
	persists bool
}

// target selects which replica of a group gets a call. With the zero value, the call goes to any one replica at a time.
type target int

const (
	// hedgedReplica sends a call to any replica, and also to a second one if the first is slow. Only reads may use it.
	hedgedReplica target = iota + 1
	// preferLeader sends a call to the group's leader if the router knows the leader. Followers may answer such a call too.
	preferLeader
	// onlyLeader marks a call that only the leader can answer. A successful response therefore also tells the router which node leads.
	onlyLeader
)

// Calls for writers, queries and tenants.
var (
	AddBlockCall        = Call{Name: "AddBlock", target: preferLeader}
	GetBlocksCall       = Call{Name: "GetBlockMetadata", target: hedgedReplica}
	QueryCall           = Call{Name: "QueryMetadata", target: hedgedReplica}
	QueryLabelsCall     = Call{Name: "QueryMetadataLabels", target: hedgedReplica}
	GetTenantsCall      = Call{Name: "GetTenants", target: hedgedReplica}
	GetTenantCall       = Call{Name: "GetTenant", target: hedgedReplica, persists: true}
	ListTenantStatsCall = Call{Name: "ListTenantStats"}
	DeleteTenantCall    = Call{Name: "DeleteTenant"}
)

// Calls for the polls of compaction-workers.
var (
	// A slow attempt is not abandoned, because a resent job report would have to wait again at the end of the group's queue.
	ReportCall = Call{Name: "PollCompaction/reports", target: onlyLeader, once: true}
	OfferCall  = Call{Name: "PollCompaction/offer", target: onlyLeader, once: true}
	ProbeCall  = Call{Name: "PollCompaction/probe", target: onlyLeader, once: true}
)

// Calls for operators.
var (
	OperateCall   = Call{Name: "Operate", target: onlyLeader}
	StateCall     = Call{Name: "ClusterState", target: onlyLeader}
	RebalanceCall = Call{Name: "PlanRebalance", target: onlyLeader}
	PlacementCall = Call{Name: "DescribePlacement", target: onlyLeader}

	ControlCall = Call{Name: "ControlCompaction", target: preferLeader}
	ImportCall  = Call{Name: "ImportTombstones", target: preferLeader}
	WaitingCall = Call{Name: "TransferStatus", target: preferLeader}
	// Retention calls prefer the leader, because retention's decisions depend on which jumps of the wall clock the leader has seen. A
	// follower that started after a jump does not know about that jump.
	PlanRetentionCall    = Call{Name: "PlanRetention", target: preferLeader}
	ApproveRetentionCall = Call{Name: "ApproveRetention", target: preferLeader}

	CompactionStatusCall = Call{Name: "CompactionStatus", target: preferLeader}
	ServingCall          = Call{Name: CompactionStatusCall.Name, target: hedgedReplica} // sent like a query
	ListTombstonesCall   = Call{Name: "ListTombstones"}
	TenantSizesCall      = Call{Name: "ListTenantSizes"}
	UndoRetentionCall    = Call{Name: "UndoRetention"}
	RemoveBlocksCall     = Call{Name: "RemoveBlocks"}
	DeleteServiceCall    = Call{Name: "DeleteService"}
	ServiceDeletionsCall = Call{Name: "ListServiceDeletions"}.Queued()
)

// Queued returns a copy of the call for a read that may wait in a node's queue. Such a read can be slow on a healthy replica, so the router neither sends it
// to a second replica nor abandons it.
func (c Call) Queued() Call {
	c.once = true
	return c
}

func (c Call) hedged() bool     { return c.target == hedgedReplica }
func (c Call) leaderOnly() bool { return c.target == onlyLeader }

// needsLeader reports whether the call's success shows that the group has a leader. Some calls of operators read a
// replica's state as it is.
func (c Call) needsLeader() bool { return c.hedged() || c.leaderOnly() || c == AddBlockCall }

// toLeader reports whether the call goes to the group's leader, if the router knows it.
func (c Call) toLeader() bool { return c.target == preferLeader || c.target == onlyLeader }
