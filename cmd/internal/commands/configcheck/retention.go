package configcheck

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/planner/retention"
	"github.com/skerrydb/skerry/shardgroup/overrides"
)

// retentionView shows the retention period of each tenant. A period of 0 means that data is kept forever.
type retentionView struct {
	Default string         `json:"default_period"`
	Tenants []tenantPeriod `json:"tenants"`
}

type tenantPeriod struct {
	Tenant string `json:"tenant"`
	Period string `json:"period"`
	// HeldBack is the error in the overrides that suspends retention for this tenant.
	HeldBack string `json:"held_back,omitempty"`
	Note     string `json:"note,omitempty"`
}

// examineRetention lists the periods that a node would apply. It fails if the overrides have errors.
func (v *view) examineRetention(settings config.Retention) error {
	if doubt := settings.Doubt(); doubt != "" {
		v.Notes = append(v.Notes, doubt)
	}
	if settings.Interval == 0 {
		v.Notes = append(v.Notes, "metastore.index.cleanup-interval is 0, so nothing expires, whatever the retention periods are")
	}
	return v.examineOverrides(settings.OverridesFile, periodText(settings.Period), uint64(settings.StoredBytes))
}

// checkOverrides checks overrides files by themselves, so the default period is not known.
func checkOverrides(files string) (view, error) {
	v := view{Command: asOverrides, Settings: []config.InForce{}, Unused: []config.Unused{}, Notes: []string{}}
	err := v.examineOverrides(files, "default", 0)
	return v, err
}

func (v *view) examineOverrides(files, defaultPeriod string, defaultBytes uint64) (err error) {
	said := &overrides.Overrides{}
	if files != "" {
		said, _, err = overrides.Check(files)
	}
	if said == nil {
		return err
	}
	v.Retention = newRetentionView(defaultPeriod, said)
	v.Notes = append(v.Notes, said.Notes(defaultBytes)...)
	if files == "" {
		return nil
	}
	if len(said.StoredBytes)+len(said.Reads) > 0 {
		v.Notes = append(v.Notes, "overrides: keys that start with skerry_ must be in a file that Pyroscope does not read")
	}
	v.Notes = append(v.Notes, fmt.Sprintf("overrides: retention periods for %s, placement limits for %d, read limits for %d",
		output.Plural(uint64(len(said.Periods)-len(said.Doubts)), "tenant"), len(said.Placement), len(said.Reads)))
	for _, tenant := range slices.Sorted(maps.Keys(said.StoredBytes)) {
		if limit := said.StoredBytes[tenant]; limit > 0 {
			v.Notes = append(v.Notes, fmt.Sprintf("overrides: tenant %+q may store %s", tenant, output.Size(limit)))
		}
	}
	return err
}

func newRetentionView(defaultPeriod string, said *overrides.Overrides) *retentionView {
	r := &retentionView{Default: defaultPeriod, Tenants: []tenantPeriod{}}
	periods := said.Apply(retention.Periods{})
	tenants := slices.AppendSeq(slices.Collect(maps.Keys(said.Periods)), maps.Keys(said.V1Retention))
	for _, tenant := range slices.Compact(slices.Sorted(slices.Values(tenants))) {
		period, own := said.Periods[tenant]
		row := tenantPeriod{Tenant: tenant, Period: periodText(period)}
		row.HeldBack, _ = periods.DoubtOf(tenant)
		switch {
		case !own && row.HeldBack == "":
			row.Period = r.Default
			row.Note = "compactor_blocks_retention_period is for Pyroscope v1 and has no effect, so the default applies: add retention_period"
		case strings.Contains(tenant, "*"):
			row.Note = "applies only to a tenant of exactly this name: * is not a wildcard, so the tenants that it seems to mean are held back"
		case period > 0 && period < retention.PartitionDuration:
			row.Note = "the retention period is shorter than a partition (6h), and m means minutes; " +
				"nothing is removed until you approve it; see: skerry retention plan"
		}
		r.Tenants = append(r.Tenants, row)
	}
	return r
}

func periodText(period time.Duration) string {
	if period == 0 {
		return "0"
	}
	return config.Period(&period).String()
}

func (r *retentionView) table() *output.Grid {
	kept := func(period string) string {
		if period == "0" {
			return "for ever"
		}
		return period
	}
	table := output.NewGrid("TENANT", "KEPT", "NOTE")
	for _, row := range r.Tenants {
		// Quote unusual names, to reveal invisible and look-alike characters.
		name := strconv.QuoteToASCII(row.Tenant)
		if name == `"`+row.Tenant+`"` && row.Tenant != "" && !strings.Contains(row.Tenant, " ") {
			name = row.Tenant
		}
		if row.HeldBack != "" {
			line, _, _ := strings.Cut(row.HeldBack, ":")
			table.Row(name, "held back", "nothing expires until the mistake in "+line+" is corrected")
			continue
		}
		table.Row(name, kept(row.Period), row.Note)
	}
	table.Row("all other tenants", kept(r.Default), "retention-period")
	return table
}
