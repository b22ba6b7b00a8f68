package disk

import "errors"

// Room returns the current free space on a directory's disk. It also returns the hard limit: with less free space than that, the
// disk counts as full. The call may hang if the disk hangs.
func (w *Watchdog) Room(directory string) (free, kept uint64, err error) {
	free, total, err := w.options.FS.Space(directory)
	_, kept = w.options.limits(total)
	if errors.Is(err, errNoInodes) {
		return 0, kept, nil
	}
	return free, kept, err
}
