package outbox

import "iter"

// AllWatermarks lists those of all streams and tenants, by the streams' points.
func (v View) AllWatermarks() iter.Seq2[Watermark, error] {
	return func(yield func(Watermark, error) bool) {
		for stream, err := range v.Streams() {
			if err != nil {
				yield(Watermark{}, err)
				return
			}
			for k, stored := range v.scan(streamKey(tagTenant, stream.Shard)) {
				progress, err := decodeProgress(stored)
				if !yield(Watermark{stream.Shard, string(k[streamSize:]), stream.Incarnation, progress}, err) || err != nil {
					return
				}
			}
		}
	}
}

// Reincarnate gives a restored stream its incarnation. The tenant gets its rows although nothing was issued to it:
// without them queries would take what its group has accepted for ahead of the stream.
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
