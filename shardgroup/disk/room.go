package disk

// Room returns the current free space on a directory's disk, and how much must stay free for the disk not to count as full. It
// may hang if the disk hangs.
func (w *Watchdog) Room(directory string) (free, kept uint64, err error) {
	free, total, err := w.options.FS.Space(directory)
	_, kept = w.options.limits(total)
	return free, kept, err
}
