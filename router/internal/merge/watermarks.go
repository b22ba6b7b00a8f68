package merge

import (
	"cmp"
	"maps"
	"slices"
	"sort"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

// transferPair identifies a stream and a tenant. Transfers are numbered separately for each pair.
type transferPair struct {
	stream uint32
	tenant string
}

// source and destination return the spans of the stream that sends the pair's transfers, and of the tenant's shard that receives them.
func (p transferPair) source() fanout.Span      { return fanout.PointSpan("", p.stream) }
func (p transferPair) destination() fanout.Span { return fanout.PointSpan(p.tenant, p.stream) }

// watermark is the sequence number of a transfer, which moves compacted blocks from a stream to a tenant's group. When a stream is reset to an older state,
// its incarnation increases and the numbering restarts. The zero watermark is less than all others.
type watermark struct{ incarnation, number uint64 }

func (w watermark) less(other watermark) bool {
	return cmp.Or(cmp.Compare(w.incarnation, other.incarnation), cmp.Compare(w.number, other.number)) < 0
}

func issuedOf(row *nodev1.IssuedWatermark) watermark {
	return watermark{row.GetIncarnation(), row.GetIssued()}
}

// finishedOf returns the last transfer that a stream has finished, that is, removed from its outbox. If no transfer has finished in the
// stream's current incarnation, it returns the zero watermark, so that any response from the tenant's group counts as recent enough.
func finishedOf(row *nodev1.IssuedWatermark) watermark {
	if row.GetFinished() == 0 {
		return watermark{}
	}
	return watermark{row.GetIncarnation(), row.GetFinished()}
}

func acceptedOf(row *nodev1.AcceptedWatermark) watermark {
	return watermark{row.GetIncarnation(), row.GetAccepted()}
}

// watermarks holds, from all responses of a query, the numbers of the last transfers that streams have issued and tenants have accepted.
type watermarks struct {
	issued   []*nodev1.IssuedWatermark
	accepted []*nodev1.AcceptedWatermark
}

func (w *watermarks) add(more *nodev1.Watermarks) {
	w.issued = append(w.issued, more.GetIssued()...)
	w.accepted = append(w.accepted, more.GetAccepted()...)
}

// forget drops the watermarks of the streams and tenants that lie in the given spans.
func (w *watermarks) forget(spans spanSet) {
	w.issued = slices.DeleteFunc(w.issued, func(row *nodev1.IssuedWatermark) bool {
		return spans.holds(clusterv1.Keyspace_KEYSPACE_STREAM, clusterv1.StreamPoint(row.GetStream()))
	})
	w.accepted = slices.DeleteFunc(w.accepted, func(row *nodev1.AcceptedWatermark) bool {
		return spans.holds(clusterv1.Keyspace_KEYSPACE_TENANT, clusterv1.TenantPoint(row.GetTenant(), row.GetStream()))
	})
}

// acceptedByPair returns the last accepted transfer for each pair of stream and tenant that has one. The responses hold at most one
// watermark for each pair, because only the latest read of each hash space point is kept.
func (w *watermarks) acceptedByPair() map[transferPair]watermark {
	found := make(map[transferPair]watermark, len(w.accepted))
	for _, row := range w.accepted {
		found[transferPair{row.GetStream(), row.GetTenant()}] = acceptedOf(row)
	}
	return found
}

func (w *watermarks) issuedByPair() map[transferPair]*nodev1.IssuedWatermark {
	found := make(map[transferPair]*nodev1.IssuedWatermark, len(w.issued))
	for _, row := range w.issued {
		found[transferPair{row.GetStream(), row.GetTenant()}] = row
	}
	return found
}

// stale lists the streams and tenant shards that a query must read again. Each was read before a transfer, while the other end of that transfer was read after
// it. The lists are sorted and have no duplicates.
type stale struct{ streams, tenants []fanout.Span }

func (s stale) spans() []fanout.Span { return slices.Concat(s.streams, s.tenants) }

// stale finds the streams and tenant shards to read again. For each pair of stream and tenant, it checks this invariant on the numbers of the last
// finished, accepted and issued transfer (see "Consistency" in router/DESIGN.md):
//
//	finished ≤ accepted ≤ issued
//
// If the accepted number is too low, the query missed data that moved from the stream to the tenant between the two reads. If it is
// too high, the query saw data twice: in the tenant's blocks and in the stream's segments. The upper bound is checked only if
// twiceMatters is set.
func (w *watermarks) stale(twiceMatters bool) stale {
	streams, tenants := map[fanout.Span]bool{}, map[fanout.Span]bool{}
	accepted := w.acceptedByPair()
	for _, row := range w.issued {
		pair := transferPair{row.GetStream(), row.GetTenant()}
		at := accepted[pair]
		if at.less(finishedOf(row)) {
			tenants[pair.destination()] = true
		}
		if !issuedOf(row).less(at) {
			delete(accepted, pair)
		}
	}
	for pair, at := range accepted { // what is left was accepted, and not issued
		if twiceMatters && at != (watermark{}) {
			streams[pair.source()] = true
		}
	}
	return stale{sortedSpans(streams), sortedSpans(tenants)}
}

func sortedSpans(set map[fanout.Span]bool) []fanout.Span {
	return slices.SortedFunc(maps.Keys(set), func(a, b fanout.Span) int { return cmp.Compare(a.Lo, b.Lo) })
}

// spanSet is a set of non-overlapping spans, sorted for looking up points.
type spanSet map[clusterv1.Keyspace][]fanout.Span

func newSpanSet(spans []fanout.Span) spanSet {
	set := spanSet{}
	for _, s := range spans {
		set[s.Keyspace] = append(set[s.Keyspace], s)
	}
	for _, list := range set {
		slices.SortFunc(list, func(a, b fanout.Span) int { return cmp.Compare(a.Lo, b.Lo) })
	}
	return set
}

func (s spanSet) holds(keyspace clusterv1.Keyspace, point uint64) bool {
	list := s[keyspace]
	i := sort.Search(len(list), func(i int) bool { return list[i].Lo > point })
	// Hi is 0 for the end of the space, and Hi-1 then wraps around to the last point.
	return i > 0 && point <= list[i-1].Hi-1
}
