package compactor

import nodev1 "github.com/skerrydb/skerry/proto/node/v1"

// mode is what a poll asks of a group. A request says it with several flags, because older nodes ignore newer ones.
type mode int

const (
	// probe only asks which work is due. It changes nothing, so it waits for no other poll.
	probe mode = iota
	// report delivers a worker's reports. The router offers the free slots afterwards, to any group.
	report
	// reportAndOffer also offers slots, if they fit into the same Raft entry. Otherwise the router offers them again.
	reportAndOffer
	// offer offers slots. If its decision only creates the jobs, a second one assigns them.
	offer
	// offerOnce gets no second decision. It is that second decision itself, or comes from an older router.
	offerOnce
)

func modeOf(request *nodev1.PollCompactionRequest) mode {
	switch {
	case request.GetAlsoFill():
		return reportAndOffer
	case request.GetReportsOnly() && request.GetCountDue() && len(request.GetPoll().GetStatusUpdates()) == 0:
		return probe
	case request.GetReportsOnly():
		return report
	case request.GetAssignCreated():
		return offer
	}
	return offerOnce
}

// needsSecond reports whether a second decision could fill the slots that the first has left free.
func (w *waiter) needsSecond(first decision) bool {
	// A decision cannot assign the jobs that it creates.
	created := len(first.Create) > 0 && !w.late
	switch w.mode {
	case reportAndOffer:
		return created && w.request.GetAssignCreated()
	case offer: // The reports of other polls may have kept the decision from filling any slots.
		return created || !first.filled
	}
	return false
}

// offers reports whether the poll's slots may be filled.
func (w *waiter) offers() bool { return w.mode != report && !w.late }
