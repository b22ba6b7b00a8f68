package raftlogv1

import clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"

// Point returns the item's point in its keyspace.
func (s *Saved) Point() uint64 {
	if s.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_STREAM {
		return clusterv1.StreamPoint(s.GetShard())
	}
	return clusterv1.TenantPoint(string(s.GetTenant()), s.GetShard())
}

// Blocks returns the number of blocks that the item adds to its group. Transfers do not count.
func (s *Saved) Blocks() uint64 {
	if s.GetUnindexed() != nil {
		return 1
	}
	return s.GetRows().GetBlocks()
}
