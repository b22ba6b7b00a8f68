package disk

import (
	"cmp"
	"errors"
	"fmt"
	"time"
)

// Options are the settings of a watchdog; zero values stand for the defaults.
type Options struct {
	// Interval is the period of the probes and of the free space checks. Default 1 s.
	Interval time.Duration
	// A disk counts as slow while a probe has been running for longer than SlowAfter (default 2 s), and as stalled after StallAfter
	// (default 10 s).
	SlowAfter, StallAfter time.Duration
	// SoftBytes and HardBytes are limits on free space: a disk counts as Low below the first, and as Full below the second.
	// SoftBytes defaults to 2% of the disk's size, but at least 256 MiB and at most 5 GiB. HardBytes defaults to a quarter of the
	// soft limit, but at least 64 MiB.
	SoftBytes, HardBytes uint64
	// FS is the file system. Default: the operating system's.
	FS FS
}

const (
	defaultInterval   = time.Second
	defaultSlowAfter  = 2 * time.Second
	defaultStallAfter = 10 * time.Second

	softShare    = 50 // 2 % of the disk
	softBytesMin = 256 << 20
	softBytesMax = 5 << 30
	hardShare    = 4 // a quarter of the soft limit
	hardBytesMin = 64 << 20
)

// Validate returns an error that lists all invalid options.
func (o Options) Validate() error {
	var errs []error
	for _, d := range []struct {
		name  string
		value time.Duration
	}{{"interval", o.Interval}, {"slow threshold", o.SlowAfter}, {"stall threshold", o.StallAfter}} {
		if d.value < 0 {
			errs = append(errs, fmt.Errorf("the %s of disk probes is %s, must be positive", d.name, d.value))
		}
	}
	full := o.withDefaults()
	if full.SlowAfter > full.StallAfter {
		errs = append(errs, fmt.Errorf("the disk's stall threshold (%s) must not be shorter than its slow threshold (%s)", full.StallAfter, full.SlowAfter))
	}
	if o.SoftBytes > 0 && o.HardBytes > o.SoftBytes {
		errs = append(errs, fmt.Errorf("the disk's full threshold (%d free bytes) must not exceed its low threshold (%d)", o.HardBytes, o.SoftBytes))
	}
	return errors.Join(errs...)
}

func (o Options) withDefaults() Options {
	o.Interval = cmp.Or(o.Interval, defaultInterval)
	o.SlowAfter = cmp.Or(o.SlowAfter, defaultSlowAfter)
	o.StallAfter = cmp.Or(o.StallAfter, defaultStallAfter)
	if o.FS == nil {
		o.FS = systemFS{}
	}
	return o
}

// limits returns the soft and the hard limit for a disk of the given size. The hard limit never exceeds the soft one.
func (o Options) limits(total uint64) (soft, hard uint64) {
	soft = cmp.Or(o.SoftBytes, max(min(total/softShare, softBytesMax), softBytesMin, o.HardBytes))
	hard = cmp.Or(o.HardBytes, min(max(soft/hardShare, hardBytesMin), soft))
	return soft, hard
}

// LimitsAt returns the soft and the hard limit for the disk of a directory.
func (o Options) LimitsAt(directory string) (soft, hard uint64) {
	_, total, _ := space(directory) // A disk of unknown size has the lowest limits.
	return o.limits(total)
}

// level classifies the free space as Normal, Low or Full. A disk leaves Low or Full only when its free space is 25% above the
// limit of that level, so that the level does not flap.
func (o Options) level(before Level, free, total uint64) Level {
	soft, hard := o.limits(total)
	below := func(limit uint64, already bool) bool {
		if already {
			return free <= limit+limit/4
		}
		return free < limit
	}
	switch {
	case below(hard, before == Full):
		return Full
	case below(soft, before != Normal):
		return Low
	default:
		return Normal
	}
}
