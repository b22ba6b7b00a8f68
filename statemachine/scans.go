package statemachine

import (
	"encoding/binary"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/results"
)

// This file keeps what a leader has found in a partition, until a block of that partition comes or goes (invariant
// kept-scans-are-current). The rows only save work, so they are in no move or backup.

// scansBucket has a raftlog.v1.KeptScan for each such partition.
var scansBucket = []byte("scans")

func scanKey(partition uint64) []byte { return binary.BigEndian.AppendUint64(nil, partition) }

// keepScan announces a scan, or stores its result if no block has come or gone since the announcement.
func keepScan(u *update, command *raftlogv1.Command) (*raftlogv1.Result, error) {
	request, announced := &raftlogv1.KeptScan{}, &raftlogv1.KeptScan{}
	if err := request.UnmarshalVT(command.GetPayload()); err != nil {
		return results.Invalid(err), nil
	}
	bucket, err := u.tx.CreateBucketIfNotExists(scansBucket)
	if err != nil {
		return nil, err
	}
	stored := bucket.Get(scanKey(request.Partition))
	if err := announced.UnmarshalVT(stored); err != nil {
		return nil, err
	}
	if len(request.Result) > 0 && (stored == nil || announced.From != request.From) {
		return results.Already(), nil
	}
	return results.OK(), bucket.Put(scanKey(request.Partition), command.GetPayload())
}

// noteChange records that a partition gets or loses a block.
func (u *update) noteChange(partition uint64) error {
	u.changes.note(partition, u.header.applied)
	if !clusterv1.FeatureKeptScans.In(u.header.format) {
		return nil
	}
	if bucket := u.tx.Bucket(scansBucket); bucket != nil && bucket.Get(scanKey(partition)) != nil {
		return bucket.Delete(scanKey(partition))
	}
	return nil
}

// KeptScan returns the result of a partition's last scan, or nil if the partition has changed since.
func (v View) KeptScan(partition uint64) ([]byte, error) {
	kept := &raftlogv1.KeptScan{}
	if bucket := v.tx.Bucket(scansBucket); bucket != nil {
		if err := kept.UnmarshalVT(bucket.Get(scanKey(partition))); err != nil {
			return nil, err
		}
	}
	return kept.Result, nil
}
