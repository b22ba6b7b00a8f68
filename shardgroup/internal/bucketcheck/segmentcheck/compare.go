package segmentcheck

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/profileids/copies"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/recorder/records"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// A shard lacks segments if runLength of them are missing within runTime. A writer that crashes leaves only those
	// that it had uploaded in its last seconds, and has acknowledged none of their pushes.
	runLength, runTime = 10, 15 * time.Minute
	// comparedMax limits the datasets of a segment that are compared. Nearly all datasets of a lost segment are missing.
	comparedMax = 8
	// batchesMax limits the runs that one call of prove compares.
	batchesMax = 3
)

// index is the cluster, as seen by the leader of a group.
type index interface {
	owns(shard uint32) bool
	// unknown returns the segments that the group does not remember. It returns none if it does not own the shard.
	unknown(ctx context.Context, shard uint32, ids []ulid.ULID) ([]ulid.ULID, error)
	// wanted returns the datasets of a segment that are neither deleted nor expired.
	wanted(segment *metastorev1.BlockMeta, id ulid.ULID) ([]*metastorev1.Dataset, error)
	// blocks is copies.Search.Blocks for the whole cluster.
	blocks(ctx context.Context, service copies.Service, from, to int64) ([]*metastorev1.BlockMeta, error)
}

// check is what the leader of a group has found out about the bucket's segments.
type check struct {
	bucket objects.Bucket
	index  index
	shards map[uint32]*folder
	// proof is a run of segments that each had profiles which the index lacked, or nil.
	proof []blockobject.Location
	// lacking has the segments that were lately found to have such profiles, each with its writer.
	lacking map[blockobject.Location]string
	writers []string
}

func newCheck(bucket objects.Bucket, index index) *check {
	return &check{bucket: bucket, index: index, shards: map[uint32]*folder{}, lacking: map[blockobject.Location]string{}}
}

// review drops the segments that have reached the group since the listing, and those from before a time. It makes no
// request to the bucket.
func (c *check) review(ctx context.Context, from time.Time) error {
	maps.DeleteFunc(c.shards, func(shard uint32, _ *folder) bool { return !c.index.owns(shard) })
	for shard, f := range c.shards {
		var still []ulid.ULID
		for page := range slices.Chunk(f.unknown, pageObjects) {
			unknown, err := c.index.unknown(ctx, shard, page)
			if err != nil {
				return err
			}
			still = append(still, unknown...)
		}
		if len(still) < len(f.unknown) {
			clear(c.lacking) // The added segments may have the retries of others.
		}
		f.unknown = slices.DeleteFunc(still, func(id ulid.ULID) bool { return id.Timestamp().Before(from) })
	}
	return nil
}

// proven reports whether all segments of the proof are still unknown, and have no dead letter.
func (c *check) proven() bool {
	return c.proof != nil && !slices.ContainsFunc(c.proof, func(at blockobject.Location) bool {
		f := c.shards[at.Shard]
		return f == nil || f.lettered[at.ID] || !slices.Contains(f.unknown, at.ID)
	})
}

// prove compares runs of unknown segments with the index until one is a proof. It starts with the last proof, and then
// with the newest run, so that old orphans do not delay the report of a new loss.
func (c *check) prove(ctx context.Context) error {
	for range batchesMax {
		run := c.proof
		if !c.proven() {
			run, c.proof = c.newestRun(), nil
		}
		if run == nil {
			return nil
		}
		if err := c.compare(ctx, slices.DeleteFunc(slices.Clone(run), c.lacks)); err != nil {
			return err
		}
		if !slices.ContainsFunc(run, func(at blockobject.Location) bool { return !c.lacks(at) }) {
			c.proof, c.writers = run, nil
			for _, at := range run {
				c.writers = append(c.writers, c.lacking[at])
			}
			return nil
		}
	}
	return nil
}

func (c *check) lacks(at blockobject.Location) bool {
	_, found := c.lacking[at]
	return found
}

func (c *check) newestRun() (newest []blockobject.Location) {
	for shard, f := range c.shards {
		run := lastRun(f.unlettered())
		if run != nil && (newest == nil || run[0].Compare(newest[0].ID) > 0) {
			newest = nil
			for _, id := range run {
				newest = append(newest, blockobject.Of("", shard, 0, id))
			}
		}
	}
	return newest
}

// lastRun returns the newest run among sorted ids, or nil.
func lastRun(ids []ulid.ULID) []ulid.ULID {
	for end := len(ids); end >= runLength; end-- {
		if run := ids[end-runLength : end]; run[runLength-1].Timestamp().Sub(run[0].Timestamp()) <= runTime {
			return run
		}
	}
	return nil
}

// compare finds out which segments have profiles that the index lacks, and forgets the others for good.
func (c *check) compare(ctx context.Context, batch []blockobject.Location) error {
	var segments []*metastorev1.BlockMeta
	var places []blockobject.Location
	for _, at := range batch {
		segment, err := c.read(ctx, at)
		switch {
		case errors.Is(err, blockobject.ErrFooter), errors.Is(err, objects.ErrUnreadable):
			c.lacking[at] = "" // Only evidence excuses a segment.
		case errors.Is(err, objects.ErrNotFound), errors.Is(err, errRemoved):
			c.forget(at)
		case err != nil:
			return err
		default:
			segments, places = append(segments, segment), append(places, at)
		}
	}
	search := copies.Search{
		Bucket: c.bucket, Blocks: c.index.blocks, Services: 1, Reads: 1, Estimate: true,
		Unavailable: func(err error) bool {
			return errors.Is(err, objects.ErrNotFound) || errors.Is(err, objects.ErrUnreadable)
		},
	}
	pushes, err := search.Run(ctx, segments)
	if err != nil {
		return err
	}
	for i, segment := range segments {
		if hasOwn(pushes[i]) {
			c.lacking[places[i]] = fault.Reportable(segment.StringAt(segment.GetCreatedBy()))
		} else {
			c.forget(places[i])
		}
	}
	return nil
}

// hasOwn reports whether a segment has profiles that the index lacks. If the index has one of them with the same id, the
// segment is a source that workers have failed to delete, and they may have dropped others.
func hasOwn(pushes []*copies.Pushes) bool {
	source := slices.ContainsFunc(pushes, func(p *copies.Pushes) bool { return p.Likeness == copies.Same })
	return slices.ContainsFunc(pushes, func(p *copies.Pushes) bool {
		return copies.Judge(p.Likeness, copies.Evidence{Source: source}) == copies.No
	})
}

func (c *check) forget(at blockobject.Location) {
	f := c.shards[at.Shard]
	f.unknown = slices.DeleteFunc(f.unknown, func(id ulid.ULID) bool { return id == at.ID })
}

var errRemoved = errors.New("an operator has removed the segment")

// read returns a segment's metadata with the datasets to compare. The index keeps no trace of a segment that an operator
// has removed, but the bucket has a record whose name follows from the segment.
func (c *check) read(ctx context.Context, at blockobject.Location) (*metastorev1.BlockMeta, error) {
	removal := records.Record{Removal: &records.Removal{Shard: at.Shard, Block: at.ID.String()}}
	record, err := records.Get(ctx, c.bucket, removal.ID())
	if err == nil && record.LeftOut == "" {
		return nil, errRemoved
	}
	if err != nil && !errors.Is(err, objects.ErrNotFound) {
		return nil, err
	}
	segment, err := blockobject.Read(ctx, c.bucket, at.Name())
	if err != nil {
		return nil, err
	}
	wanted, err := c.index.wanted(segment, at.ID)
	segment.Datasets = nil
	for i, n := 0, min(len(wanted), comparedMax); i < n; i++ {
		segment.Datasets = append(segment.Datasets, wanted[i*len(wanted)/n])
	}
	return segment, err
}

// report returns nil without a proof. With one it counts all unknown segments that are not excused yet.
func (c *check) report() *nodev1.UnindexedSegments {
	if !c.proven() {
		return nil
	}
	at := c.proof[0].ID.Timestamp().UnixNano()
	r := &nodev1.UnindexedSegments{Example: c.proof[0].Name(), Oldest: at, Newest: at}
	r.Writers = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(c.writers))), func(w string) bool { return w == "" })
	for _, f := range c.shards {
		r.Truncated = r.Truncated || f.full
		for _, id := range f.unlettered() {
			r.Segments++
			r.Oldest, r.Newest = min(r.Oldest, id.Timestamp().UnixNano()), max(r.Newest, id.Timestamp().UnixNano())
		}
	}
	return r
}
