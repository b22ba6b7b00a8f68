package adaptive

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/skerrydb/skerry/planner/adaptive"
	"github.com/skerrydb/skerry/storage/objects"
)

// Options are the settings of adaptive placement. The zero value turns it off.
type Options struct {
	// Bucket is where distributors read the rules, and must be the same on all nodes. If it is nil, nothing is counted or written.
	Bucket objects.Bucket
	// Interval is the time between two updates of the rules. The default is 15 s.
	Interval time.Duration
	// Confidence is how long a new manager computes rules before it starts to write them.
	Confidence time.Duration
	// PutTimeout limits the write of an object. A new manager also waits this long before its first write, because its predecessor may
	// still be writing. The default is 10 s.
	PutTimeout time.Duration
	// Config is replaced by adaptive.Defaults if all of its fields are zero.
	Config adaptive.Config
	// Limits applies to tenants without overrides. It is replaced by adaptive.DefaultLimits if all of its fields are zero.
	Limits adaptive.Limits
	// These fields enable the metrics that have a series for each dataset, or for each shard of a dataset.
	ExportLimits, ExportUsage, ExportBreakdown bool
}

const (
	defaultInterval   = 15 * time.Second
	defaultPutTimeout = 10 * time.Second
)

// WithDefaults returns the options with defaults in place of unset values.
func (o Options) WithDefaults() Options {
	o.Interval = cmp.Or(o.Interval, defaultInterval)
	o.PutTimeout = cmp.Or(o.PutTimeout, defaultPutTimeout)
	o.Config = cmp.Or(o.Config, adaptive.Defaults())
	o.Limits = cmp.Or(o.Limits, adaptive.DefaultLimits())
	return o
}

// Validate returns all errors in the options.
func (o Options) Validate() error {
	o = o.WithDefaults()
	var faults []error
	if o.Interval < time.Millisecond || o.Confidence < 0 || o.PutTimeout < 0 {
		faults = append(faults, fmt.Errorf("the interval of adaptive placement is %s, must be at least 1ms; "+
			"the confidence period and timeouts cannot be negative", o.Interval))
	}
	return errors.Join(append(faults, o.Config.Validate(), o.Limits.Validate())...)
}
