package nodev1

// Seconds of a processor. A block's are those of its whole life in a group, with its compaction. They are fixed, so
// that adds weigh the same on a quick node and on a slow one, before a move and after it.
const (
	blockSeconds = 200e-6
	byteSeconds  = 50e-9
	// A result block costs the job's group its check, its outbox rows and its delivery.
	resultSeconds = 60e-6
	// Beside the time that a query works in the store.
	querySeconds = 100e-6
)

// Processors returns about how many the calls keep busy.
func (l *Load) Processors() float64 {
	return l.WriteProcessors() + l.GetQueries()*querySeconds + l.GetQuerySeconds()
}

// WriteProcessors is the part of Processors that adds and compaction results take.
func (l *Load) WriteProcessors() float64 {
	return l.GetAdds()*blockSeconds + l.GetAddedBytes()*byteSeconds + l.GetResults()*resultSeconds
}

// Add adds another load.
func (l *Load) Add(other *Load) {
	l.Blocks += other.GetBlocks()
	l.Bytes += other.GetBytes()
	l.AddCalls(other, 1)
}

// AddCalls adds a part of another load's calls.
func (l *Load) AddCalls(other *Load, part float64) {
	l.Adds += part * other.GetAdds()
	l.AddedBytes += part * other.GetAddedBytes()
	l.Results += part * other.GetResults()
	l.Queries += part * other.GetQueries()
	l.QuerySeconds += part * other.GetQuerySeconds()
}

// Pending returns how many moves of the rebalance are planned or under way.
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
