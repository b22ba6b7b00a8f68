package overrides

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"os"
	"strings"

	"github.com/skerrydb/skerry/internal/textfile"
	"github.com/skerrydb/skerry/planner/adaptive"
)

// Paths splits a comma-separated list of files. If the whole string, commas included, is the name of an existing file, Paths returns only that file.
//
// It drops the parameters with which Pyroscope marks a file as optional. A node starts without any file and keeps the
// last values anyway, and it must not delete data by the default period because a file is missing.
func Paths(list string) []string {
	if _, err := os.Stat(list); err == nil || !strings.ContainsAny(list, ",;") {
		return []string{list}
	}
	paths := strings.Split(list, ",")
	for i, path := range paths {
		path = strings.TrimSuffix(strings.TrimSpace(path), ";optional-on-startup")
		paths[i] = strings.TrimSuffix(path, ";optional-keep-last-value-on-failure")
	}
	return paths
}

// Check reads and merges a comma-separated list of files in the same way as a node. It fails for any error in them, and if
// one looks half written. The overrides are nil only if a node could not use the files at all.
func Check(list string) (parsed *Overrides, contents [][]byte, err error) {
	paths := Paths(list)
	if contents, err = readAll(paths); err == nil {
		parsed, err = parseAll(paths, contents)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("the overrides cannot be used, so nothing would expire: %w", err)
	}
	if parsed.FaultCount > 0 {
		return parsed, nil, fmt.Errorf("the overrides have errors (%d): %s", parsed.FaultCount, strings.Join(parsed.Faults, "; "))
	}
	for i, content := range contents {
		if err := textfile.WholeYAML(content); err != nil {
			return parsed, nil, fmt.Errorf("%s: %w", paths[i], err)
		}
	}
	return parsed, contents, nil
}

// checkCut returns an error if a file has changed since its last good version, and now ends in the middle of an entry.
// The tenants after the cut would lose their limits.
func checkCut(paths []string, good, contents [][]byte) error {
	for i, before := range good {
		now := contents[i]
		if bytes.Equal(bytes.TrimSpace(now), bytes.TrimSpace(before)) {
			continue
		}
		if err := textfile.WholeYAML(now); err != nil {
			return fmt.Errorf("%s: %w", paths[i], err)
		}
		if textfile.LostLineBreak(before, now) {
			return fmt.Errorf("%s ends in the middle of a line, as if it were half written: end it with a line break", paths[i])
		}
	}
	return nil
}

func readAll(paths []string) (contents [][]byte, err error) {
	for _, path := range paths {
		content, err := textfile.Read(path, maxBytes)
		if err != nil {
			return nil, err
		}
		contents = append(contents, content)
	}
	return contents, nil
}

// parseAll parses and merges the files. It fails if any file is unusable, because skipping that file could shorten retention
// periods and so delete data. Each message in Faults and Warnings is prefixed with the path of its file.
func parseAll(paths []string, contents [][]byte) (all *Overrides, err error) {
	for i, path := range paths {
		parsed, err := Parse(contents[i])
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		for _, messages := range [][]string{parsed.Faults, parsed.Warnings, parsed.shared} {
			for j := range messages {
				messages[j] = path + ": " + messages[j]
			}
		}
		if all == nil {
			all = parsed
		} else {
			all.overlay(parsed)
		}
	}
	return all, nil
}

// overlay merges a later file into o. The later file wins for each limit that it sets. If either file suspends a tenant's
// retention (see Overrides.Doubts), it stays suspended.
func (o *Overrides) overlay(later *Overrides) {
	maps.Copy(o.Named, later.Named)
	maps.Copy(o.Periods, later.Periods)
	maps.Copy(o.StoredBytes, later.StoredBytes)
	maps.Copy(o.Doubts, later.Doubts)
	maps.Copy(o.V1Retention, later.V1Retention)
	maps.Copy(o.Mistakes, later.Mistakes)
	for tenant, b := range later.Placement {
		a := o.Placement[tenant]
		o.Placement[tenant] = adaptive.Override{
			TenantShards: cmp.Or(b.TenantShards, a.TenantShards), IngestionTenantShards: cmp.Or(b.IngestionTenantShards, a.IngestionTenantShards),
			MinDatasetShards: cmp.Or(b.MinDatasetShards, a.MinDatasetShards), MaxDatasetShards: cmp.Or(b.MaxDatasetShards, a.MaxDatasetShards),
			BurstWindow: cmp.Or(b.BurstWindow, a.BurstWindow), DecayWindow: cmp.Or(b.DecayWindow, a.DecayWindow),
			UnitBytes: cmp.Or(b.UnitBytes, a.UnitBytes), LoadBalancing: cmp.Or(b.LoadBalancing, a.LoadBalancing),
		}
	}
	for tenant, b := range later.Reads {
		a := o.Reads[tenant]
		o.Reads[tenant] = ReadLimits{AtATime: cmp.Or(b.AtATime, a.AtATime), AnswerBytes: cmp.Or(b.AnswerBytes, a.AnswerBytes), Time: cmp.Or(b.Time, a.Time)}
	}
	o.Faults = append(o.Faults, later.Faults[:min(len(later.Faults), faultsMax-len(o.Faults))]...)
	o.Warnings = append(o.Warnings, later.Warnings...)
	o.FaultCount += later.FaultCount
	o.shared = append(o.shared, later.shared...)
	o.finish()
}
