package raftlogv1

import clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"

// Point returns the backup item's position in its keyspace, which determines the group that owns the item.
func (s *Saved) Point() uint64 {
	if s.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_STREAM {
		return clusterv1.StreamPoint(s.GetShard())
	}
	return clusterv1.TenantPoint(string(s.GetTenant()), s.GetShard())
}

// Blocks returns the number of blocks that restoring this backup item adds to its group. Blocks inside transfers are not counted.
func (s *Saved) Blocks() uint64 {
	if s.GetUnindexed() != nil {
		return 1
	}
	return s.GetRows().GetBlocks()
}
