package outbox

import (
	"iter"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/statemachine/internal/points"
)

// AllWatermarks lists the watermarks of all streams and tenants, in no particular order.
func (v View) AllWatermarks() iter.Seq2[Watermark, error] {
	return v.WatermarksOfStreams(points.Of([]*clusterv1.RangeRef{{Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM}}))
}

// WatermarksOfStreams is AllWatermarks for the streams at the given points. It skips other streams, whose rows may be incomplete
// during a move.
func (v View) WatermarksOfStreams(in points.Set) iter.Seq2[Watermark, error] {
	return func(yield func(Watermark, error) bool) {
		incarnations := map[uint32]uint64{}
		for stream, err := range v.Streams() {
			if err != nil {
				yield(Watermark{}, err)
				return
			}
			if !in.Has(clusterv1.Keyspace_KEYSPACE_STREAM, clusterv1.StreamPoint(stream.Shard)) {
				continue
			}
			incarnations[stream.Shard] = stream.Incarnation
			for k, stored := range v.scan(streamKey(tagTenant, stream.Shard)) {
				progress, err := decodeProgress(stored)
				if !yield(Watermark{stream.Shard, string(k[streamSize:]), stream.Incarnation, progress}, err) || err != nil {
					return
				}
			}
		}
		for k, stored := range v.scan([]byte{tagOwner}) {
			if len(stored) != bundledPairBytes {
				continue
			}
			shard, tenant, err := decodePairKey(k)
			mark := Watermark{Stream: shard, Tenant: tenant, Incarnation: incarnations[shard]}
			if err == nil && mark.Incarnation == 0 {
				continue // the stream is not at one of the given points
			}
			if err == nil {
				mark.Progress, err = v.progressOf(shard, tenant, stored)
			}
			if !yield(mark, err) || err != nil {
				return
			}
		}
	}
}

// Reincarnate sets the incarnation of a stream that was restored from a backup. It also creates the stream's rows for the tenant,
// although no transfer was issued yet. Without those rows, queries would conclude that the tenant's group has accepted more
// transfers than the stream has issued.
func (w *Writer) Reincarnate(shard uint32, tenant string, incarnation uint64) error {
	stream, err := w.stream(shard)
	if err != nil {
		return err
	}
	stream.Incarnation = max(stream.Incarnation, incarnation)
	progress, err := w.progress(shard, tenant)
	if err != nil {
		return err
	}
	return w.putProgress(pair{shard, tenant}, *progress)
}
