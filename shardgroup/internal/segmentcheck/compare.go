package segmentcheck

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/proto/blockobject"
	"github.com/skerrydb/skerry/shardgroup/dlq"
	"github.com/skerrydb/skerry/shardgroup/internal/records"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// A segment is judged from the age youngest, when its writer has long added it or left a dead letter, until the age
	// oldest, when its group may forget it.
	youngest, oldest = 2 * time.Minute, 24 * time.Hour
	// A shard lacks segments if runLength of them are unknown within runTime. A writer that crashes leaves only those
	// that it had uploaded in its last seconds, and its clients send their profiles again.
	runLength, runTime = 10, 15 * time.Minute
	// unknownMax limits the unknown segments that are kept for each shard.
	unknownMax = 10_000
	// pageObjects is the number of objects that stores list in one request.
	pageObjects = 1000
)

// index is the group that a listing is compared with.
type index interface {
	owns(shard uint32) bool
	// unknown returns the segments that the group has never been told of. It returns none if it does not own the shard.
	unknown(ctx context.Context, shard uint32, ids []ulid.ULID) ([]ulid.ULID, error)
}

// comparison is one comparison of the bucket's segments with a group.
type comparison struct {
	bucket objects.Bucket
	index  index
	// Segments from before from are not judged.
	from, now time.Time

	// unknown has the sorted ids of the unknown segments without a dead letter, by shard.
	unknown   map[uint32][]ulid.ULID
	truncated bool
	// listings counts the folders that were listed, and pages the requests for that.
	listings, pages int
	// young counts the segments that were too young to be judged, which gives the rate at which segments arrive.
	young int
}

func (c *comparison) run(ctx context.Context) error {
	c.unknown = map[uint32][]ulid.ULID{}
	var shards []uint32
	err := c.list(ctx, objects.ListOptions{Prefix: blockobject.SegmentPrefix, Delimited: true}, func(e objects.Entry) error {
		shard, err := strconv.ParseUint(strings.TrimSuffix(e.Name[len(blockobject.SegmentPrefix):], "/"), 10, 32)
		if err == nil && e.Prefix && c.index.owns(uint32(shard)) {
			shards = append(shards, uint32(shard))
		}
		return nil
	})
	for _, shard := range shards {
		if failed := c.shard(ctx, shard); failed != nil { // One shard must not hide the others.
			delete(c.unknown, shard)
			err = errors.Join(err, failed)
		}
	}
	if len(c.missing()) > 0 {
		err = errors.Join(err, c.dropRemoved(ctx))
	}
	return err
}

// dropRemoved forgets the segments that an operator has removed. The index keeps no trace of those, but the bucket has a
// record whose name follows from the segment.
func (c *comparison) dropRemoved(ctx context.Context) error {
	recorded := map[string]bool{}
	err := c.list(ctx, objects.ListOptions{Prefix: records.Prefix, Delimited: true}, func(e objects.Entry) error {
		recorded[e.Name] = true
		return nil
	})
	for shard, ids := range c.unknown {
		c.unknown[shard] = slices.DeleteFunc(ids, func(id ulid.ULID) bool {
			removal := records.Record{Removal: &records.Removal{Shard: shard, Block: id.String()}}
			return recorded[records.Name(removal.ID())]
		})
	}
	return err
}

func (c *comparison) list(ctx context.Context, options objects.ListOptions, visit func(objects.Entry) error) error {
	c.listings++
	c.pages++
	listed := 0
	for entry, err := range c.bucket.List(ctx, options) {
		if err != nil {
			return err
		}
		listed++
		if listed%pageObjects == 0 {
			c.pages++
		}
		if err := visit(entry); err != nil {
			return err
		}
	}
	return nil
}

// recent selects a shard's objects below a top-level folder, without those that are too old to be judged.
func (c *comparison) recent(top string, shard uint32) objects.ListOptions {
	var first ulid.ULID
	_ = first.SetTime(ulid.Timestamp(c.from)) // An id can hold any time of the last day.
	folder := top + strconv.FormatUint(uint64(shard), 10) + "/" + blockobject.AnonymousDirectory + "/"
	return objects.ListOptions{Prefix: folder, After: folder + first.String()}
}

func (c *comparison) shard(ctx context.Context, shard uint32) error {
	var page []ulid.ULID
	lookUp := func() error {
		unknown, err := c.index.unknown(ctx, shard, page)
		page = nil
		room := unknownMax - len(c.unknown[shard])
		c.truncated = c.truncated || len(unknown) > room
		c.unknown[shard] = append(c.unknown[shard], unknown[:min(len(unknown), room)]...)
		return err
	}
	err := c.list(ctx, c.recent(blockobject.SegmentPrefix, shard), func(e objects.Entry) error {
		// The time in the id is that of the writer's clock, so the bucket's time must agree.
		switch at, isSegment := blockobject.Parse(e.Name); {
		case !isSegment, e.Modified.Before(c.from):
		case c.now.Sub(e.Modified) < youngest:
			c.young++
		case c.now.Sub(at.ID.Timestamp()) >= youngest:
			page = append(page, at.ID)
		}
		if len(page) < pageObjects {
			return nil
		}
		return lookUp()
	})
	if err == nil {
		err = lookUp()
	}
	if err != nil || len(c.unknown[shard]) == 0 {
		return err
	}
	return errors.Join(c.dropLettered(ctx, dlq.Prefix, shard), c.dropLettered(ctx, dlq.RejectedPrefix, shard))
}

// dropLettered forgets the segments that have a dead letter, because other findings report those.
func (c *comparison) dropLettered(ctx context.Context, top string, shard uint32) error {
	lettered := map[ulid.ULID]bool{}
	err := c.list(ctx, c.recent(top, shard), func(e objects.Entry) error {
		letter, _ := blockobject.ParseDeadLetter(dlq.Prefix + e.Name[len(top):]) // Other names have the zero id.
		if _, found := slices.BinarySearchFunc(c.unknown[shard], letter.ID, ulid.ULID.Compare); found {
			lettered[letter.ID] = true
		}
		return nil
	})
	c.unknown[shard] = slices.DeleteFunc(c.unknown[shard], func(id ulid.ULID) bool { return lettered[id] })
	return err
}

// review drops the segments that have reached the group since the listing, and those from before a time. It makes no
// request to the bucket.
func (c *comparison) review(ctx context.Context, from time.Time) error {
	for shard, ids := range c.unknown {
		var still []ulid.ULID
		for page := range slices.Chunk(ids, pageObjects) {
			unknown, err := c.index.unknown(ctx, shard, page)
			if err != nil {
				return err
			}
			still = append(still, unknown...)
		}
		c.unknown[shard] = slices.DeleteFunc(still, func(id ulid.ULID) bool { return id.Timestamp().Before(from) })
	}
	return nil
}

// missing returns the unknown segments, oldest first. It returns none if crashed writers can explain them.
func (c *comparison) missing() (all []blockobject.Location) {
	hasRun := false
	for shard, ids := range c.unknown {
		for i, id := range ids {
			all = append(all, blockobject.Of("", shard, 0, id))
			hasRun = hasRun || i+1 >= runLength && id.Timestamp().Sub(ids[i+1-runLength].Timestamp()) <= runTime
		}
	}
	if !hasRun {
		return nil
	}
	slices.SortFunc(all, func(a, b blockobject.Location) int { return a.ID.Compare(b.ID) })
	return all
}

// segmentsPerRequest is how many segments must arrive for each request of the check. A listing costs as much as the
// upload of a segment, so the check adds half a percent to the cost of those.
const segmentsPerRequest = 200

// pause returns the time until the next comparison. If few segments arrive, that is longest, and still more if folders
// have several pages.
func (c *comparison) pause(longest time.Duration) time.Duration {
	perRequest := longest / time.Duration(max(1, c.listings))
	if c.young > 0 {
		perRequest = min(perRequest, segmentsPerRequest*youngest/time.Duration(c.young))
	}
	return time.Duration(c.pages) * perRequest
}
