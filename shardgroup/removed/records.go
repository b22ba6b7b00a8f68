package removed

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skerrydb/skerry/internal/patterns"
	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// Prefix starts the name of each record. It differs from that of deletions' records, because release 0.8.0 takes any
	// record that it does not know for a corrupt one.
	Prefix = "skerry-removed-"
	// ObjectsMax bounds the objects that one record names, and bytesMax its size.
	ObjectsMax = 100_000
	bytesMax   = 128 << 20
)

// Record lists what a group's retention has removed, or what a migration has left behind.
type Record struct {
	// Written is the time at which the record was true. It says nothing about an object that was uploaded later, such as a
	// late block, or the result of a repeated job.
	Written time.Time `json:"written"`
	// Objects holds the names of objects.
	Objects []string `json:"objects,omitempty"`

	// Ranges are those of the group. A migration's record has none, and none of the following fields.
	Ranges []*clusterv1.RangeRef `json:"ranges,omitempty"`
	// Folders maps a folder of blocks to a time. Retention has removed all its objects with an older id.
	Folders map[string]time.Time `json:"folders,omitempty"`
	// Passed is set if the group had no data that was past its tenant's period at that time.
	Passed   time.Time                `json:"passed,omitzero"`
	Period   time.Duration            `json:"period,omitempty"`
	Periods  map[string]time.Duration `json:"periods,omitempty"`
	Patterns []string                 `json:"patterns,omitempty"`
	// Inherited is when the cluster took the bucket from another one, if it did.
	Inherited time.Time `json:"inherited,omitzero"`

	periods retention.Periods
}

// Put writes a record that was true at the given time, and replaces the one with the same id.
func (r Record) Put(ctx context.Context, bucket objects.Bucket, id string, written time.Time) error {
	r.Written = written
	content, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return bucket.Put(ctx, Prefix+id+".json", content)
}

// ReadRecords replaces the records of the facts with those of a bucket. An undo leaves out those of retention.
func (f *Facts) ReadRecords(ctx context.Context, bucket objects.Bucket, withRetention bool) error {
	f.records = nil
	for entry, err := range bucket.List(ctx, objects.ListOptions{Prefix: Prefix, Delimited: true}) {
		if err != nil {
			return err
		}
		r := &Record{}
		content, err := bucket.Get(ctx, entry.Name, bytesMax)
		if err == nil {
			err = json.Unmarshal(content, r)
		} else if !errors.Is(err, objects.ErrUnreadable) && !errors.Is(err, objects.ErrTooLarge) {
			return err
		}
		if err != nil {
			return fmt.Errorf("the record %q is corrupt: %w; put a good copy back, or delete it, which may bring removed data back",
				entry.Name, err)
		}
		if withRetention || r.ofMigration() {
			f.Add(r)
		}
	}
	return nil
}

// Add adds a record.
func (f *Facts) Add(r *Record) {
	r.periods = retention.Periods{Default: r.Period, Overrides: r.Periods, Patterns: patterns.Among(r.Patterns)}
	slices.Sort(r.Objects)
	f.records = append(f.records, r)
	slices.SortFunc(f.records, func(a, b *Record) int { return b.Written.Compare(a.Written) })
}

// retentionAt returns the records of the groups that have owned a tenant's blocks of a shard, the newest first. An
// empty record, which knows no object, follows them.
func (f *Facts) retentionAt(tenant string, shard uint32) (all []*Record) {
	keyspace, point := clusterv1.BlockPoint(tenant, shard)
	owns := func(r *clusterv1.RangeRef) bool { return r.GetKeyspace() == keyspace && r.Contains(point) }
	for _, r := range f.records {
		if slices.ContainsFunc(r.Ranges, owns) {
			all = append(all, r)
		}
	}
	return append(all, &Record{})
}

func (r *Record) ofMigration() bool { return len(r.Ranges) == 0 }

func (r *Record) names(object string) bool {
	_, found := slices.BinarySearch(r.Objects, object)
	return found
}
