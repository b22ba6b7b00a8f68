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

// IsDamage reports whether err indicates corrupt data on disk: a checksum mismatch or a bad sector.
func IsDamage(err error) bool {
	return err != nil && (pebble.IsCorruptionError(err) || errors.Is(err, syscall.EIO))
}

// Damage records the last corrupt file that Pebble found. It is safe for concurrent use, and the zero value is ready to use.
type Damage struct {
	mu   sync.Mutex
	path string
	// d.compaction is set once a compaction has failed on corrupt data. d.stalled is set while writes are waiting for compactions.
	compaction, stalled bool
}

// Found handles Pebble's DataCorruption event. Without a listener for that event, Pebble terminates the process.
func (d *Damage) Found(info pebble.DataCorruptionInfo) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.path = info.Path
}

// CompactionEnded handles Pebble's CompactionEnd event.
func (d *Damage) CompactionEnded(info pebble.CompactionInfo) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if info.Err == nil || IsDamage(info.Err) {
		d.compaction = info.Err != nil
	}
}

// Stalled handles write stalls. Pass the reason from Pebble's WriteStallBegin event, or "" when the stall ends.
func (d *Damage) Stalled(reason string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stalled = strings.Contains(reason, "L0")
}

// Check returns an error that names the corrupt file, as long as that file exists. Pebble cannot compact a corrupt file, so new
// tables may pile up in the levels above it until writes stall forever. The result blocksWrites is true once writes have stalled in this way.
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
	return blocksWrites, fmt.Errorf("the file %s is corrupt", path)
}
