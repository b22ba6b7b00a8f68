package delivery

import "time"

// gathering is what the loop remembers of a range that it sent to lately. The more ranges there are, the fewer
// transfers each gets in a given time, and each batch costs its group a Raft entry. So a range that has had a batch
// waits for the next one until enough transfers have gathered, or for a time that grows with the number of ranges.
// A range that has had no batch lately does not wait.
type gathering struct {
	// When the last batch was planned.
	since time.Time
	// Transfers for the range that were found since then.
	found int
	// The last batch failed or may have left transfers behind, so the next one does not wait.
	behind bool
}

// gatherTime is how long a range waits between two batches at most.
func (l *Loop) gatherTime() time.Duration {
	return min(l.config.GatherEach*time.Duration(len(l.gathering)), l.config.GatherMax)
}

// gathered counts a new transfer for the range of its pair.
func (p *planner) gathered(pair Pair) {
	if len(p.gathering) == 0 {
		return
	}
	group, ref, known := p.route(pair)
	if g := p.gathering[keyOf(group, ref)]; known && g != nil {
		g.found++
	}
}

// gathers reports whether a range must wait for more transfers, and notes in the plan until when.
func (p *planner) gathers(key rangeKey) bool {
	g := p.gathering[key]
	if g == nil || g.behind || g.found >= p.config.GatherTransfers || !p.waitsUntil(g.since.Add(p.gatherTime())) {
		return false
	}
	p.plan.Gathering = true
	return true
}

// startGathering notes the batches of a finished plan, and forgets the ranges that have had none for a while.
func (p *planner) startGathering() {
	if p.config.GatherEach == 0 {
		return
	}
	for _, batch := range p.plan.Batches {
		batch.Gathered = p.gatherTime()
		behind := p.plan.More || batch.full(p.config) || batch.Bytes > p.config.BatchBytes/2
		p.gathering[batch.key()] = &gathering{since: p.now, behind: behind}
	}
	for key, g := range p.gathering {
		if p.now.Sub(g.since) > 2*p.config.GatherMax {
			delete(p.gathering, key)
		}
	}
}
