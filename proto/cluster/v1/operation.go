package clusterv1

// Placed returns the ranges that the operation has put into the range map in place of its original ranges. It returns nil if the map
// still has the original ranges.
func (o *Operation) Placed() []*Range {
	switch o.GetState() {
	case Operation_STATE_DONE, Operation_STATE_MOVED:
		return o.GetAfter()
	case Operation_STATE_FAILED, Operation_STATE_GIVEN_UP:
		return o.GetKept()
	}
	return nil
}
