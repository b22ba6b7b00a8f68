package clusterv1

// Placed returns the ranges that have replaced the operation's original ranges, or nil if the originals are still in place.
func (o *Operation) Placed() []*Range {
	switch o.GetState() {
	case Operation_STATE_DONE, Operation_STATE_MOVED:
		return o.GetAfter()
	case Operation_STATE_FAILED, Operation_STATE_GIVEN_UP:
		return o.GetKept()
	}
	return nil
}
