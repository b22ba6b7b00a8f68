package outbox

// Settled has no effect. It exists for programs that were written for earlier releases.
//
// Deprecated: a View needs no such cache.
type Settled struct{}

// WithSettled returns the view unchanged.
//
// Deprecated: leave out the call.
func (v View) WithSettled(*Settled, uint64) View { return v }

// finished returns the number of a tenant's last finished transfer in a stream that uses bundles.
func (v View) finished(shard uint32, tenant string, issued uint64) (uint64, error) {
	list, err := v.bundles.list(shard)
	if err != nil {
		return 0, err
	}
	if list == nil {
		return 0, errNoJobList(shard)
	}
	return list.finished(Position{shard, issued, tenant})
}
