package overrides_test

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/planner/retention"
	"github.com/skerrydb/skerry/shardgroup/overrides"
)

// The settings page must list exactly the limits that Skerry reads. To find those limits, the test sets each known limit to a YAML
// list, which is never a valid value. An error from the parser then shows that Skerry reads that limit.
func TestSettingsPageNamesTheLimits(t *testing.T) {
	names, err := os.ReadFile("limits.txt")
	if err != nil {
		t.Fatal(err)
	}
	var read []string
	for line := range strings.Lines(string(names)) {
		name := strings.TrimSpace(line)
		if name == "" || name[0] == '#' {
			continue
		}
		parsed, err := overrides.Parse(fmt.Appendf(nil, "overrides: {tenant: {%s: [1]}}", name))
		if err != nil {
			t.Fatal(err)
		}
		if parsed.FaultCount > 0 {
			read = append(read, name)
		}
	}
	// A preview must show a change of each.
	for _, name := range read {
		value := map[bool]string{false: "8", true: "8h"}[regexp.MustCompile(`period|window|timeout`).MatchString(name)]
		if strings.HasSuffix(name, "balancing") {
			value = "fingerprint"
		}
		preview, err := (*overrides.File)(nil).Preview([][]byte{fmt.Appendf(nil, "overrides: {tenant: {%s: %s}}", name, value)})
		if err != nil {
			t.Fatal(err)
		}
		if changes := preview.Changes(retention.Periods{}, nil); len(changes) != 1 || changes[0].Limit != name {
			t.Errorf("%s: the changes are %v", name, changes)
		}
	}
	page, err := os.ReadFile("../../docs/settings.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "## Limits of single tenants")
	var told []string
	for _, row := range regexp.MustCompile("(?m)^\\| `([a-z_]+)` \\|").FindAllStringSubmatch(section, -1) {
		told = append(told, row[1])
	}
	slices.Sort(read)
	slices.Sort(told)
	if len(read) == 0 || !slices.Equal(read, told) {
		t.Errorf("docs/settings.md, \"Limits of single tenants\", has rows for\n%q, want\n%q", told, read)
	}
}
