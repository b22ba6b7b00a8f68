// Package fsync makes the names in a directory durable.
package fsync

import "errors"

type file interface {
	Sync() error
	Close() error
}

// Dir fsyncs a directory, so that the creation, renaming and removal of its files survive a crash. The function open is os.Open, or
// the method OpenDir of one of Pebble's file systems.
func Dir[F file](open func(string) (F, error), path string) error {
	dir, err := open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
