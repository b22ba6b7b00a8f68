package nodev1

// AddGroup adds a group's figures to a sum, which must start with Counted set.
func (s *MergeStatus) AddGroup(group *MergeStatus) {
	s.Enabled = s.Enabled || group.GetEnabled()
	s.Counted = s.Counted && group.GetCounted()
	s.BlocksWaiting += group.GetBlocksWaiting()
	s.BytesWaiting += group.GetBytesWaiting()
	s.BlocksFailed += group.GetBlocksFailed()
	s.BlocksSaved += group.GetBlocksSaved()
	s.BytesSaved += group.GetBytesSaved()
}
