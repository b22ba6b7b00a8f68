package mirror

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/skerrydb/skerry/internal/profileids/copies"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// This file adds segments to Skerry from the bucket, which keeps dead letters from being lost during a switch.

// addLettered adds to Skerry the segment of each dead letter in the bucket.
func (m *Mirror) addLettered(ctx context.Context) error {
	missing, err := m.unindexed(ctx, blockobject.DeadLetterPrefix, blockobject.ParseDeadLetter)
	if err != nil {
		return err
	}
	return m.addSegments(ctx, missing)
}

// addLastSegments adds the segments that the old metastore may have recovered from dead letters after the verification. That metastore
// has stopped and has deleted those letters, so the segments are found in the bucket. They are recent, and were never compacted.
func (m *Mirror) addLastSegments(ctx context.Context) error {
	// The old metastore has been down for Options.Quiet, so it has not seen the newest segments.
	since, until := m.state.get().Verified, time.Now().Add(-m.options.Quiet/2)
	missing, err := m.unindexed(ctx, blockobject.SegmentPrefix, func(name string) (blockobject.Location, bool) {
		location, valid := blockobject.Parse(name)
		return location, valid && !location.ID.Timestamp().Before(since) && location.ID.Timestamp().Before(until)
	})
	if err != nil {
		return err
	}
	lacking, err := m.withoutRetried(ctx, missing)
	if err != nil {
		return err
	}
	return m.addSegments(ctx, lacking)
}

// withoutRetried leaves out the segments whose pushes are all in Skerry's segments, or in the returned ones. An
// upload that has timed out may be stored anyway, and its pushes are then sent again, perhaps with new ids. The
// mirror cannot ask an operator, so it keeps a segment that is in doubt.
func (m *Mirror) withoutRetried(
	ctx context.Context, segments []*metastorev1.BlockMeta,
) ([]*metastorev1.BlockMeta, error) {
	search := copies.Search{
		Bucket: m.options.Bucket, Services: parallelReads, Reads: 1,
		Unavailable: func(err error) bool {
			return errors.Is(err, objects.ErrNotFound) || errors.Is(err, objects.ErrUnreadable)
		},
		Blocks: func(ctx context.Context, service copies.Service, from, to int64) ([]*metastorev1.BlockMeta, error) {
			listed, err := m.target.query(ctx, &metastorev1.QueryMetadataRequest{
				TenantId: []string{service.Tenant}, StartTime: from, EndTime: to, Query: "{}",
			})
			compacted := func(other *metastorev1.BlockMeta) bool { return other.GetCompactionLevel() > 0 }
			return slices.DeleteFunc(slices.Collect(maps.Values(listed)), compacted), err
		},
	}
	var visible, needed []*metastorev1.BlockMeta
	for _, segment := range segments {
		visible = append(visible, m.deleted.visible(segment))
	}
	pushes, err := search.Run(ctx, visible)
	if err != nil {
		return nil, err
	}
	leftOut := make([]bool, len(segments))
	for i, segment := range segments {
		mayBeAdded := func(other int) bool { return other != i && !leftOut[other] }
		onlyHere := func(p *copies.Pushes) bool {
			return !p.Proven() || !p.Counted() && !slices.ContainsFunc(p.Segments, mayBeAdded)
		}
		leftOut[i] = len(pushes[i]) > 0 && !slices.ContainsFunc(pushes[i], onlyHere)
		if leftOut[i] {
			m.notef("segment %s of shard %d is left out: other segments have retries of all its pushes",
				segment.Id, segment.Shard)
			continue
		}
		needed = append(needed, segment)
	}
	return needed, nil
}

// unindexed lists the objects below a prefix, maps their names to segments with accept, and returns the footers of those that Skerry lacks.
func (m *Mirror) unindexed(ctx context.Context, prefix string, accept func(string) (blockobject.Location, bool)) ([]*metastorev1.BlockMeta, error) {
	wanted := suspects{}
	for entry, err := range m.options.Bucket.List(ctx, objects.ListOptions{Prefix: prefix}) {
		if err != nil {
			return nil, err
		}
		if location, accepted := accept(entry.Name); accepted {
			wanted[place{shard: location.Shard}] = append(wanted[place{shard: location.Shard}], location.ID.String())
		}
	}
	var missing []*metastorev1.BlockMeta
	for at, all := range wanted {
		for ids := range slices.Chunk(all, lookupBlocks) {
			indexed, err := m.target.lookUp(ctx, at, ids)
			if err != nil {
				return nil, err
			}
			for _, id := range ids {
				if indexed[id] != nil {
					continue
				}
				switch segment, err := m.footer(ctx, at, id); {
				case errors.Is(err, objects.ErrNotFound):
				case errors.Is(err, errNoFooter):
					m.notef("a segment is left out: %v", err)
				case err != nil:
					return nil, err
				default:
					missing = append(missing, segment)
				}
			}
		}
	}
	return missing, nil
}

func (m *Mirror) addSegments(ctx context.Context, all []*metastorev1.BlockMeta) error {
	for segments := range slices.Chunk(all, lookupBlocks) {
		if err := m.checkSkerry(ctx); err != nil {
			return err
		}
		added, err := m.addToSkerry(ctx, segments)
		if err != nil {
			return err
		}
		m.count(&m.totals.Added, added)
	}
	return nil
}
