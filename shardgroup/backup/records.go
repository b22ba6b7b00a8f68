package backup

import (
	"context"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/recorder/records"
	"github.com/skerrydb/skerry/storage/objects"
)

// A backup does not know what was deleted after it. So nodes keep a record of each deletion in Pyroscope's bucket,
// and restores and rebuilds read these records. Only nodes write them.
type (
	// Record is the content of one object.
	Record = records.Record
	// Records holds records by id.
	Records = records.Set
	// Deletion is the deletion of a tenant or of a service.
	Deletion = records.Deletion
	// Removal is an operator's removal of a block from the index.
	Removal = records.Removal
	// DeletionCheck searches the bucket for the data of deletions.
	DeletionCheck = records.Check
)

// RecordPrefix starts the name of each record's object.
const RecordPrefix = records.Prefix

// RecordName returns the name of a record's object.
func RecordName(id string) string { return records.Name(id) }

// ReadRecords returns all records of a bucket.
func ReadRecords(ctx context.Context, bucket objects.Bucket) (Records, error) {
	return records.Read(ctx, bucket, nil)
}

// DeletionOf returns the record's form of a deletion.
func DeletionOf(d *raftlogv1.DeletedService) Deletion { return records.DeletionOf(d) }
