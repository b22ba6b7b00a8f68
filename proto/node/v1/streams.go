package nodev1

// MaxStreamsQueries is the maximum number of queries in one QueryStreams call.
const MaxStreamsQueries = 64

// MaxGroupsRequests is the maximum number of requests in one QueryGroups call.
const MaxGroupsRequests = 32

// Cost returns the cost of the query, whichever kind it is.
func (r *StreamsResponse) Cost() *QueryCost {
	if r.GetLabels() != nil {
		return r.GetLabels().GetCost()
	}
	return r.GetBlocks().GetCost()
}
