package statemachine

import (
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/buckets"
	"github.com/skerrydb/skerry/storage/kv"
)

// This file keeps what merges have saved. The figures stay in the group that has merged, also if a range moves.

// These rows each hold a raftlog.v1.MergeSavings. savingsKey names the group's row in the header's bucket, and
// savingsBucket has a row for each tenant.
var (
	savingsKey    = []byte("merging")
	savingsBucket = []byte("savings")
)

// addSavings counts by how much a merge has lowered the totals of the group and of a tenant.
func (u *update) addSavings(tenant string, before header) error {
	add := func(bucket *kv.Bucket, key []byte) error {
		savings := &raftlogv1.MergeSavings{}
		if err := savings.UnmarshalVT(bucket.Get(key)); err != nil {
			return err
		}
		savings.Blocks += int64(before.blocks - u.header.blocks)
		savings.Bytes += int64(before.objectBytes - u.header.objectBytes)
		return buckets.PutMessage(bucket, key, savings)
	}
	if err := add(u.tx.Bucket(headerBucket), savingsKey); err != nil || !clusterv1.FeatureLargeMerges.In(u.header.format) {
		return err
	}
	bucket, err := u.tx.CreateBucketIfNotExists(savingsBucket)
	if err != nil {
		return err
	}
	return add(bucket, []byte(tenant))
}

func (u *update) forgetSavings(tenant string) error {
	if bucket := u.tx.Bucket(savingsBucket); bucket != nil {
		return bucket.Delete([]byte(tenant))
	}
	return nil
}

// MergeSavings returns what the group's merges have saved.
func (v View) MergeSavings() (*raftlogv1.MergeSavings, error) {
	savings := &raftlogv1.MergeSavings{}
	return savings, savings.UnmarshalVT(buckets.Get(v.tx, headerBucket, savingsKey))
}

// EachTenantsSavings calls fn for each tenant whose blocks the group has merged since data format 12.
func (v View) EachTenantsSavings(fn func(tenant string, savings *raftlogv1.MergeSavings)) error {
	bucket := v.tx.Bucket(savingsBucket)
	if bucket == nil {
		return nil
	}
	return bucket.ForEach(func(tenant, value []byte) error {
		savings := &raftlogv1.MergeSavings{}
		err := savings.UnmarshalVT(value)
		fn(string(tenant), savings)
		return err
	})
}
