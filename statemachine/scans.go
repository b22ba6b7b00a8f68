package statemachine

import (
	"encoding/binary"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/buckets"
	"github.com/skerrydb/skerry/statemachine/internal/results"
)

// This file keeps what a leader has found in a partition, until a block of that partition, or a range, comes or goes (invariant
// kept-scans-are-current). Losing a row costs only work or an approval, so they are in no move or backup.

// scansBucket has a raftlog.v1.KeptScan for each ScanKey.
var scansBucket = []byte("scans")

// ScanKey names a kept scan. Partitions start at multiples of four seconds, so the last two bits hold the kind of scan.
type ScanKey uint64

// MergeScan names the search for merges in a partition.
func MergeScan(partition uint64) ScanKey { return ScanKey(partition) }

// SizeScan names the count of the tenants' bytes in a partition.
func SizeScan(partition uint64) ScanKey { return ScanKey(partition | 1) }

// RangeScan names the estimate of a tenant range's size. No block removes it, so its reader must judge its age.
func RangeScan(r *clusterv1.Range) ScanKey { return ScanKey(r.GetLo() | 3) }

// BaselineScan names the baselines of the tenants' size limits. No block removes it. The next such key is 10, because
// groups may still have a row 6 of release 0.8.0.
const BaselineScan ScanKey = 2

// Outdates reports whether an entry after the given one has outdated a scan.
func (v View) Outdates(key ScanKey, entry uint64) bool {
	if ofPartition := key&2 == 0; !ofPartition {
		return false
	}
	return len(v.memory.changes.movesAfter(entry)) > 0 || slices.Contains(v.ChangedAfter(entry), uint64(key&^1))
}

func (k ScanKey) row() []byte { return binary.BigEndian.AppendUint64(nil, uint64(k)) }

// keepScan announces a scan, or stores its result if no block has come or gone since the announcement.
func keepScan(u *update, command *raftlogv1.Command, request *raftlogv1.KeptScan) (*raftlogv1.Result, error) {
	bucket, err := u.tx.CreateBucketIfNotExists(scansBucket)
	if err != nil {
		return nil, err
	}
	stored := bucket.Get(ScanKey(request.Partition).row())
	announced := &raftlogv1.KeptScan{}
	if err := announced.UnmarshalVT(stored); err != nil {
		return nil, err
	}
	if len(request.Result) > 0 && (stored == nil || announced.From != request.From) {
		return results.Already(), nil
	}
	return results.OK(), bucket.Put(ScanKey(request.Partition).row(), command.GetPayload())
}

// noteChange records that a partition gets or loses a block.
func (u *update) noteChange(partition uint64) error {
	u.changes.note(partition, u.header.applied)
	if !clusterv1.FeatureKeptScans.In(u.header.format) {
		return nil
	}
	bucket := u.tx.Bucket(scansBucket)
	for _, key := range []ScanKey{MergeScan(partition), SizeScan(partition)} {
		if bucket == nil || bucket.Get(key.row()) == nil {
			continue
		}
		if err := bucket.Delete(key.row()); err != nil {
			return err
		}
	}
	return nil
}

// KeptScan returns the result of a scan, or nil if its partition has changed since.
func (v View) KeptScan(key ScanKey) ([]byte, error) {
	kept := &raftlogv1.KeptScan{}
	if err := kept.UnmarshalVT(buckets.Get(v.tx, scansBucket, key.row())); err != nil {
		return nil, err
	}
	return kept.Result, nil
}
