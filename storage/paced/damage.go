package paced

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// IsDamage reports whether a read failed because of what is on the disk: a wrong checksum, or a bad sector.
func IsDamage(err error) bool {
	return err != nil && (pebble.IsCorruptionError(err) || errors.Is(err, syscall.EIO))
}

// Damage remembers the last damaged file that Pebble has met. Its methods may be called concurrently; the zero value is ready.
type Damage struct {
	mu   sync.Mutex
	path string
	// A compaction has failed on damage, and writes wait for compactions.
	compaction, stalled bool
}

// Found takes Pebble's DataCorruption event. Without a listener for that event, Pebble ends the process.
func (d *Damage) Found(info pebble.DataCorruptionInfo) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.path = info.Path
}

// CompactionEnded takes Pebble's CompactionEnd event.
func (d *Damage) CompactionEnded(info pebble.CompactionInfo) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if info.Err == nil || IsDamage(info.Err) {
		d.compaction = info.Err != nil
	}
}

// Stalled takes the reason of Pebble's WriteStallBegin event, and the empty string at the end of the stall.
func (d *Damage) Stalled(reason string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stalled = strings.Contains(reason, "L0")
}

// Check returns an error that names the damaged file, for as long as the file exists. Pebble cannot compact such a file,
// so new tables may pile up above it until all writes wait for ever: then blocksWrites is true.
func (d *Damage) Check(files vfs.FS) (blocksWrites bool, err error) {
	d.mu.Lock()
	path, blocksWrites := d.path, d.compaction && d.stalled
	d.mu.Unlock()
	if path == "" {
		return false, nil
	}
	if _, err := files.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return blocksWrites, fmt.Errorf("the file %s is damaged", path)
}
