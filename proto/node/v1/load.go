package nodev1

// These are the estimated costs of operations, in CPU seconds. The cost of a block includes all work that a group ever does for it,
// including compaction. The costs are constants instead of measurements, so that the same traffic counts as the same load on fast and
// slow nodes, and before and after a range moves.
const (
	blockSeconds = 200e-6
	byteSeconds  = 50e-9
	// resultSeconds is the cost of one compacted block: validating it, storing it in the outbox, and delivering it to its tenant's group.
	resultSeconds = 60e-6
	// querySeconds is the overhead of a query, in addition to its measured time in the store.
	querySeconds = 250e-6
)

// FollowerShare is what a write costs a follower, as a fraction of the leader's cost, which WriteProcessors estimates.
const FollowerShare = 0.5

// StreamsShare is the fraction of a node's cores that leading streams may take. The rest is for tenants' groups, queries and peaks.
const StreamsShare = 1.0 / 3

// Processors estimates how many CPU cores the load keeps busy.
func (l *Load) Processors() float64 {
	return l.WriteProcessors() + l.GetQueries()*querySeconds + l.GetQuerySeconds()
}

// WriteProcessors estimates how many CPU cores are kept busy by adds and compaction results alone. It is a part of Processors.
func (l *Load) WriteProcessors() float64 {
	return l.GetAdds()*blockSeconds + l.GetAddedBytes()*byteSeconds + l.GetResults()*resultSeconds
}

// Add adds another load.
func (l *Load) Add(other *Load) {
	l.Blocks += other.GetBlocks()
	l.Bytes += other.GetBytes()
	l.AddCalls(other, 1)
}

// AddCalls adds a fraction of another load's call rates.
func (l *Load) AddCalls(other *Load, part float64) {
	l.Adds += part * other.GetAdds()
	l.AddedBytes += part * other.GetAddedBytes()
	l.Results += part * other.GetResults()
	l.Queries += part * other.GetQueries()
	l.QuerySeconds += part * other.GetQuerySeconds()
}

// Pending returns how many moves of the rebalance are planned or in progress.
func (s *RebalanceStatus) Pending() (moves int) {
	for _, stage := range s.GetStages() {
		if stage == RebalanceStatus_STAGE_PLANNED || stage == RebalanceStatus_STAGE_MOVING {
			moves++
		}
	}
	return moves
}

// Empty reports whether the plan neither moves a range nor creates or removes a group.
func (p *RebalancePlan) Empty() bool {
	return len(p.GetMoves())+len(p.GetCreatedGroups())+len(p.GetRemovedGroups()) == 0
}
