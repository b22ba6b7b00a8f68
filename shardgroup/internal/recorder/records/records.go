// Package records defines the small objects in Pyroscope's bucket that outlive a cluster: one for each deletion of a
// tenant or service, each removal of a block, and each restore. Only the nodes of the bucket's owner write them. Restores,
// recoveries and rebuilds read them. See the DESIGN.md of package removed.
package records

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// Prefix starts the name of each record. Records are not in a folder, because Pyroscope takes folders for tenants.
	Prefix = "skerry-record-"
	suffix = ".json"
	// bytesMax bounds the size of a record, and readsMax the concurrent reads of records.
	bytesMax, readsMax = 64 << 10, 64
)

// Record is the content of one object. Exactly one of Deletion, Removal and Restore is set, unless the record is or was
// damaged. Readers ignore unknown fields, so later releases can add some.
type Record struct {
	// Cluster is the id of the cluster that wrote the record.
	Cluster string `json:"cluster_id"`
	// Written is when the record was made, or left out.
	Written  time.Time `json:"written"`
	Deletion *Deletion `json:"deletion,omitempty"`
	Removal  *Removal  `json:"removal,omitempty"`
	Restore  *Restore  `json:"restore,omitempty"`
	// LeftOut is the reason why the record does not apply any more. It is empty while the record applies.
	LeftOut string `json:"left_out,omitempty"`

	// By names who has ordered a deletion. It is empty if the record could not be written at that time.
	By string `json:"by,omitempty"`
	// Checked is when the bucket was found free of a deletion's data. Until then, Remains names what only an operator can delete.
	Checked time.Time `json:"checked,omitzero"`
	Remains []string  `json:"remains,omitempty"`
	// Damage says why the object is no valid record. All other fields are then empty.
	Damage error `json:"-"`
	// listed is the entry under which Read found the record.
	listed objects.Entry
}

// Deletion is the deletion of a service, or of a whole tenant if Service is empty.
type Deletion struct {
	Tenant  string `json:"tenant"`
	Service string `json:"service,omitempty"`
	// Until is the cutoff in Unix milliseconds. The deletion covers the blocks whose ids are not newer.
	Until uint64 `json:"until"`
	// Window limits the deletion of a service to the blocks that overlap it.
	raftlogv1.Window
}

// DeletionOf returns the record's form of a deletion. It is the inverse of Deletion.Message.
func DeletionOf(s *raftlogv1.DeletedService) Deletion {
	return Deletion{s.GetTenant(), s.GetService(), s.GetUntil(), s.Window()}
}

// Message returns the deletion in the form of commands and calls.
func (d Deletion) Message() *raftlogv1.DeletedService {
	return &raftlogv1.DeletedService{Tenant: d.Tenant, Service: d.Service, Until: d.Until, From: d.From, To: d.To}
}

// Cutoff returns Until as a time.
func (d Deletion) Cutoff() time.Time { return time.UnixMilli(int64(d.Until)).UTC() }

func (d Deletion) String() string {
	tenant := fmt.Sprintf("tenant %q up to %s", d.Tenant, d.Cutoff().Format(time.RFC3339Nano))
	if d.Service == "" {
		return tenant
	}
	return fmt.Sprintf("service %q of %s", d.Service, tenant) + d.Describe(", in the window from %s to %s")
}

// Check searches a bucket for the data of deletions. It leaves out those that still wait for compaction-workers. For each
// other one it returns the objects that must stay, each with its remedy.
type Check func(context.Context, objects.Bucket, []Deletion) (map[Deletion][]string, error)

// Removal is an operator's removal of a block from the index.
type Removal struct {
	Tenant string `json:"tenant,omitempty"`
	Shard  uint32 `json:"shard"`
	Block  string `json:"block"`
	Object string `json:"object"`
	// ObjectBytes is the object's size at the removal. It is 0 if the bucket lacked the object.
	ObjectBytes int64 `json:"object_bytes"`
	// ObjectKept is set if the object existed, and got no tombstone.
	ObjectKept bool `json:"object_kept,omitempty"`
	// Duplicate is set if the block was removed because other blocks have all its profiles.
	Duplicate bool `json:"duplicate,omitempty"`
	// Overlapping is set if blocks that stayed in the index may have some of its profiles.
	Overlapping bool `json:"overlapping,omitempty"`
}

// Covers reports whether the removal applies to an object of its name with the given size, which is 0 if it is absent. It
// does not apply to a good copy that has replaced a lost or truncated object. Times would change when a bucket is copied.
func (r Removal) Covers(bytes int64) bool { return bytes == 0 || bytes == r.ObjectBytes }

// Restore is the completed restore that has created the record's cluster.
type Restore struct {
	// Backup is the backup's id. Ids sort by time. It is empty if the cluster was rebuilt without a backup.
	Backup string `json:"backup"`
	Place  string `json:"place"`
	// Outdated is set if the cluster has caught up after a rollback of its disks. Backup then stands for their time.
	Outdated bool `json:"outdated,omitempty"`
	// Resumed is when an outdated cluster took the bucket back, or later. States from then on fit the bucket.
	Resumed time.Time `json:"resumed,omitzero"`
}

// ID identifies a record. It is a checksum of what the record is about, so a repeat writes the same object, and damage to
// a name or a cutoff is found. Release 0.8.0 knows no windows, so it finds the record of one damaged, and does not take
// it for the deletion of the whole service.
func (r Record) ID() string {
	var kind, subject string
	switch {
	case r.Deletion != nil:
		kind = "deletion"
		subject = fmt.Sprintf("%x %x %d", r.Deletion.Tenant, r.Deletion.Service, r.Deletion.Until)
		subject += r.Deletion.Describe(" %s %s")
	case r.Removal != nil:
		kind = "removal"
		subject = fmt.Sprintf("%x %d %s", r.Removal.Tenant, r.Removal.Shard, r.Removal.Block)
	case r.Restore != nil:
		kind = "restore"
		subject = r.Cluster + " " + r.Restore.Backup
	}
	return fmt.Sprintf("%s-%.10x", kind, sha256.Sum256([]byte(subject)))
}

// IsOf reports whether a cluster has written the record, or was restored from the cluster that did.
func (r Record) IsOf(c *clusterv1.Cluster) bool {
	return r.Cluster == c.GetClusterId() || r.Cluster == c.GetRestoration().GetClusterId()
}

// Name returns the name of a record's object.
func Name(id string) string { return Prefix + id + suffix }

// Put writes a record, and replaces the one with the same id.
func Put(ctx context.Context, bucket objects.Bucket, id string, r Record) error {
	content, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return bucket.Put(ctx, Name(id), append(content, '\n'))
}

// Create is like Put, but keeps a record that has appeared meanwhile, if the store can do that.
func Create(ctx context.Context, bucket objects.Bucket, id string, r Record) error {
	content, err := json.MarshalIndent(r, "", "  ")
	if err == nil {
		err = bucket.PutIfAbsent(ctx, Name(id), append(content, '\n'))
	}
	switch {
	case errors.Is(err, objects.ErrUnsupported):
		return Put(ctx, bucket, id, r)
	case errors.Is(err, objects.ErrExists):
		return nil
	}
	return err
}

// Get reads one record. A damaged record is no error: see Record.Damage.
func Get(ctx context.Context, bucket objects.Bucket, id string) (r Record, err error) {
	content, err := bucket.Get(ctx, Name(id), bytesMax)
	if errors.Is(err, objects.ErrTooLarge) || errors.Is(err, objects.ErrUnreadable) {
		return Record{Damage: err}, nil
	}
	if err != nil {
		return Record{}, err
	}
	if err := json.Unmarshal(content, &r); err != nil {
		return Record{Damage: err}, nil
	}
	misnamed := r.Removal != nil && !strings.Contains(r.Removal.Object, r.Removal.Block)
	if r.LeftOut == "" && (r.ID() != id || misnamed) {
		return Record{Damage: errors.New("its content does not match its name")}, nil
	}
	return r, nil
}

// Set holds records by id.
type Set map[string]Record

// Damaged returns an error that names a damaged record, or nil if there is none.
func (s Set) Damaged() error {
	for _, id := range slices.Sorted(maps.Keys(s)) {
		if damage := s[id].Damage; damage != nil {
			return fmt.Errorf("the record %q is corrupt: %w", Name(id), damage)
		}
	}
	return nil
}

// Read returns all records of a bucket. It takes those that have not changed from an earlier result, which may be nil.
// With an error it may return some of the records, so that the next attempt need not read them again.
func Read(ctx context.Context, bucket objects.Bucket, earlier Set) (Set, error) {
	all := Set{}
	var changed []objects.Entry
	for entry, err := range bucket.List(ctx, objects.ListOptions{Prefix: Prefix, Delimited: true}) {
		if err != nil {
			return nil, err
		}
		switch known, found := earlier[idOf(entry)]; {
		case !strings.HasSuffix(entry.Name, suffix):
		case found && known.listed.Size == entry.Size && known.listed.Modified.Equal(entry.Modified):
			all[idOf(entry)] = known
		default:
			changed = append(changed, entry)
		}
	}
	var mu sync.Mutex
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(readsMax)
	for _, entry := range changed {
		reads.Go(func() error {
			r, err := Get(ctx, bucket, idOf(entry))
			if errors.Is(err, objects.ErrNotFound) { // The record has ended since the listing.
				return nil
			}
			if err == nil {
				r.listed = entry
				mu.Lock()
				defer mu.Unlock()
				all[idOf(entry)] = r
			}
			return err
		})
	}
	return all, reads.Wait()
}

func idOf(entry objects.Entry) string {
	return strings.TrimSuffix(strings.TrimPrefix(entry.Name, Prefix), suffix)
}
