package raftlogv1

import clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"

// Point returns where in its keyspace the item belongs.
func (s *Saved) Point() uint64 {
	if s.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_STREAM {
		return clusterv1.StreamPoint(s.GetShard())
	}
	return clusterv1.TenantPoint(string(s.GetTenant()), s.GetShard())
}
