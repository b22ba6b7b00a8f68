package overrides

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// plausibleBytesMin is the lowest size limit that gets no warning. A lower one has probably lost its unit.
const plausibleBytesMin = 100_000

// Concerns returns the first few warnings about limits that are valid, but probably not what the operator meant. defaultBytes is
// the size limit of the tenants that have none of their own.
func (o *Overrides) Concerns(defaultBytes uint64) []*nodev1.LimitsConcern {
	var all []*nodev1.LimitsConcern
	add := func(cause, consequence, remedy string) {
		if len(all) < faultsMax {
			all = append(all, &nodev1.LimitsConcern{Cause: cause, Consequence: consequence, Remedy: remedy})
		}
	}
	for _, cause := range o.shared {
		add(strings.ToValidUTF8(cause, "?"), "if Pyroscope reads this file, it will exit at its next start",
			"move the keys that start with skerry_ into a second file, and give both files to Skerry: -runtime-config.file FIRST,SECOND")
	}
	for _, key := range o.Patterns.Keys {
		add(fmt.Sprintf("the key %.64q of the overrides looks like a pattern, but applies only to a tenant of exactly this name", key),
			"the tenants that it seems to mean are held back: neither the default period nor the default size limit removes their data",
			"replace the key by an entry for each tenant; for all tenants, use -retention-period or -retention-max-stored-bytes")
	}
	tiny := func(what string, limit uint64) {
		if limit > 0 && limit < plausibleBytesMin {
			add(fmt.Sprintf("%s is only %d bytes", what, limit), "an approval of this limit would remove all but the newest hours of data",
				fmt.Sprintf("write a unit, as in %dG or %[1]dGiB", limit))
		}
	}
	tiny("-retention-max-stored-bytes", defaultBytes)
	for _, tenant := range slices.Sorted(maps.Keys(o.StoredBytes)) {
		tiny(fmt.Sprintf("skerry_max_stored_bytes of tenant %.64q", tenant), o.StoredBytes[tenant])
	}
	return all
}

// Notes returns the concerns and the warnings, one line for each.
func (o *Overrides) Notes(defaultBytes uint64) (notes []string) {
	for _, c := range o.Concerns(defaultBytes) {
		notes = append(notes, fmt.Sprintf("warning: %s; %s; %s", c.Cause, c.Consequence, c.Remedy))
	}
	return append(notes, o.Warnings...)
}
