package segmentcheck

import (
	"context"
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/proto/blockobject"
	"github.com/skerrydb/skerry/storage/objects"
)

var now = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

// world is a bucket that can only be listed, and a group that owns all shards below 100.
type world struct {
	objects.Bucket
	entries  []objects.Entry
	known    map[ulid.ULID]bool
	requests int
}

func (w *world) List(_ context.Context, options objects.ListOptions) iter.Seq2[objects.Entry, error] {
	slices.SortFunc(w.entries, func(a, b objects.Entry) int { return strings.Compare(a.Name, b.Name) })
	var listed []objects.Entry
	for _, e := range w.entries {
		rest, below := strings.CutPrefix(e.Name, options.Prefix)
		if options.Delimited {
			e = objects.Entry{Name: options.Prefix + rest[:strings.Index(rest, "/")+1], Prefix: true}
		}
		if below && e.Name > options.After {
			listed = append(listed, e)
		}
	}
	listed = slices.Compact(listed)
	w.requests += max(1, (len(listed)+pageObjects-1)/pageObjects)
	return func(yield func(objects.Entry, error) bool) {
		_ = slices.ContainsFunc(listed, func(e objects.Entry) bool { return !yield(e, nil) })
	}
}

func (w *world) owns(shard uint32) bool { return shard < 100 }

func (w *world) unknown(_ context.Context, _ uint32, ids []ulid.ULID) ([]ulid.ULID, error) {
	return slices.DeleteFunc(slices.Clone(ids), func(id ulid.ULID) bool { return w.known[id] }), nil
}

// batch describes segments of one shard that were written at a steady rate.
type batch struct {
	shard uint32
	count int
	// age is that of the newest segment. skew is how far the writer's clock is ahead.
	age, apart, skew time.Duration
	known            bool
	// letters is the folder of the segments' dead letters, if they have any.
	letters string
}

func compare(t *testing.T, from time.Duration, batches ...batch) (*comparison, *world) {
	w := &world{known: map[ulid.ULID]bool{}}
	for _, b := range batches {
		for i := range b.count {
			written := now.Add(-b.age - time.Duration(i)*b.apart)
			id := ulid.MustNewDefault(written.Add(b.skew))
			w.known[id] = b.known
			w.entries = append(w.entries, objects.Entry{Name: blockobject.Of("", b.shard, 0, id).Name(), Modified: written})
			if b.letters != "" {
				letter := blockobject.DeadLetterOf("", b.shard, 0, id).Name()
				w.entries = append(w.entries, objects.Entry{Name: b.letters + strings.TrimPrefix(letter, "dlq")})
			}
		}
	}
	c := &comparison{bucket: w, index: w, from: now.Add(-from), now: now}
	if err := c.run(t.Context()); err != nil {
		t.Fatal(err)
	}
	return c, w
}

func TestWhichSegmentsAreMissing(t *testing.T) {
	const s, m, h = time.Second, time.Minute, time.Hour
	crash := func(age time.Duration) []batch {
		return []batch{{shard: 1, count: 4, age: age, apart: s}, {shard: 2, count: 4, age: age}, {shard: 3, count: 4, age: age}}
	}
	for name, test := range map[string]struct {
		batches []batch
		want    int
	}{
		"a writer uses another metastore": {[]batch{{count: 100, age: 2 * m, apart: s}, {count: 99, age: 2 * m, known: true}}, 100},
		"it is nearly idle":               {[]batch{{count: 10, age: h, apart: 90 * s}}, 10},
		"other shards count too":          {append(crash(h), batch{count: 10, age: h}), 22},
		"more than are kept":              {[]batch{{count: unknownMax + 1, age: h}}, unknownMax},
		"a writer crashes every hour":     {slices.Concat(crash(h), crash(2*h), crash(3*h), crash(4*h)), 0},
		"one too few":                     {[]batch{{count: 9, age: h}}, 0},
		"adds are under way":              {[]batch{{count: 100, age: s, apart: s}}, 0},
		"the writer's clock is behind":    {[]batch{{count: 100, age: s, skew: -h}}, 0},
		"the bucket's clock is behind":    {[]batch{{count: 100, age: h, skew: h}}, 0},
		"before the takeover":             {[]batch{{count: 100, age: 6 * h}, {count: 100, age: 6 * h, skew: 2 * h}}, 0},
		"the bucket was copied":           {[]batch{{count: 100, age: h, skew: -5 * h}}, 0},
		"letters wait":                    {[]batch{{count: 100, age: h, letters: "dlq"}}, 0},
		"letters were rejected":           {[]batch{{count: 100, age: h, letters: "dlq-rejected"}}, 0},
		"another group's shard":           {[]batch{{shard: 100, count: 100, age: h}}, 0},
	} {
		c, _ := compare(t, 5*h, test.batches...)
		if got := len(c.missing()); got != test.want || c.truncated != (got == unknownMax) {
			t.Errorf("%s: %d segments are missing, want %d; truncated is %t", name, got, test.want, c.truncated)
		}
	}
}

// failingShard is a world in which the lookups for shard 1 fail.
type failingShard struct{ *world }

func (w failingShard) unknown(ctx context.Context, shard uint32, ids []ulid.ULID) ([]ulid.ULID, error) {
	if shard == 1 {
		return ids, context.DeadlineExceeded
	}
	return w.world.unknown(ctx, shard, ids)
}

func TestFailedShardHidesNoOther(t *testing.T) {
	c, w := compare(t, oldest, batch{shard: 1, count: 30, age: time.Hour}, batch{shard: 2, count: 12, age: time.Hour})
	c.index = failingShard{w}
	if err := c.run(t.Context()); err == nil || len(c.missing()) != 12 {
		t.Errorf("%d segments are missing, and the error is %v; want 12, and an error", len(c.missing()), err)
	}
}

// The check's requests are compared with the uploads of segments, which cost as much and are only a part of the bill.
func TestCostOfTheCheck(t *testing.T) {
	for _, test := range []struct {
		name   string
		shards uint32
		// The bucket has the segments of the time kept.
		apart, kept time.Duration
		perDayMax   float64
		pauseMax    time.Duration
	}{
		{"idle", 0, time.Hour, 0, 96, 15 * time.Minute},
		{"one agent", 1, 15 * time.Second, 16 * time.Minute, 192, 15 * time.Minute},
		{"one busy shard", 1, time.Second / 2, 16 * time.Minute, 0.005 * 172_800, 6 * time.Minute},
		{"12 busy shards", 12, time.Second / 2, 16 * time.Minute, 0.005 * 12 * 172_800, 4 * time.Minute},
		{"no workers for four hours", 2, time.Second / 2, 4 * time.Hour, 0.005 * 2 * 172_800, time.Hour},
	} {
		var batches []batch
		for shard := range test.shards {
			batches = append(batches, batch{shard: shard, count: int(test.kept / test.apart), apart: test.apart, known: true})
		}
		c, w := compare(t, oldest, batches...)
		pause := c.pause(longestPause * time.Second)
		perDay := float64(w.requests) * float64(24*time.Hour) / float64(pause)
		t.Logf("%s: %d requests every %v, or %.0f a day", test.name, w.requests, pause.Round(time.Second), perDay)
		if perDay > 1.001*test.perDayMax || pause > test.pauseMax {
			t.Errorf("%s: want at most %.0f requests a day, and a pause of at most %v", test.name, test.perDayMax, test.pauseMax)
		}
	}
}
