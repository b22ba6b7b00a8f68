package nodev1

// MaxStreamsQueries is the most queries that one QueryStreams call may carry.
const MaxStreamsQueries = 64

// Cost returns the cost of the query, whichever kind it is.
func (r *StreamsResponse) Cost() *QueryCost {
	if r.GetLabels() != nil {
		return r.GetLabels().GetCost()
	}
	return r.GetBlocks().GetCost()
}
