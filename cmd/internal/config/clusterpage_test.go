package config_test

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/config/clustersettings"
	"github.com/skerrydb/skerry/internal/settingtable"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// pageTable matches the section of cluster-wide settings. Its group holds the rows of the section's table.
var pageTable = regexp.MustCompile(`\n## Cluster-wide settings\n(?:[^#\n].*\n|\n)*?\|---\|---\|---\|\n((?:\|.*\n)*)`)

// The settings page lists each cluster-wide setting as skerry settings prints it for a new cluster.
// The test is outside package config, because clustersettings imports that package.
func TestSettingsPageOfCluster(t *testing.T) {
	const path = "../../../docs/settings.md"
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	page := string(content)
	at := pageTable.FindStringSubmatchIndex(page)
	if at == nil {
		t.Fatal(`docs/settings.md has no table of three columns below "## Cluster-wide settings"`)
	}
	node := &clusterv1.Node{NodeId: "one", MaxFormat: clusterv1.MaxFormat}
	created, err := clusterv1.NewRangeMap(clusterv1.InitialLayout{ClusterID: "new", Node: node, Groups: 1, StreamGroups: 1})
	if err != nil {
		t.Fatal(err)
	}
	want := page[:at[2]]
	for _, setting := range clustersettings.Views(created) {
		if !setting.IsDefault {
			t.Errorf("a new cluster has %s=%s, want the setting's default", setting.Name, setting.Value)
		}
		want += fmt.Sprintf("| `%s` | `%s` | %s |\n", setting.Name, setting.Value, setting.Meaning)
	}
	want += page[at[3]:]
	if want == page {
		return
	}
	if flag.Lookup("update").Value.String() != "true" { // page_test.go defines the flag
		t.Fatal("docs/settings.md is out of date: run go test ./cmd/internal/config -run TestSettingsPage -update")
	}
	if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
		t.Fatal(err)
	}
}

// schemaNames matches the list of settings in the chart's schema.
var schemaNames = regexp.MustCompile(`(?s)("settings": \{.*?"enum": \[\n).*?(\n +\])`)

func TestSettingsPageOfTheChart(t *testing.T) {
	const path = "../../../deploy/helm/skerry/values.schema.json"
	content, err := os.ReadFile(path)
	if err != nil || !schemaNames.Match(content) {
		t.Fatalf("the schema has no list of settings: %v", err)
	}
	var lines []string
	for _, s := range settingtable.All {
		lines = append(lines, fmt.Sprintf("          %q", s.Name))
	}
	want := schemaNames.ReplaceAllString(string(content), "${1}"+strings.Join(lines, ",\n")+"${2}")
	if want == string(content) {
		return
	}
	if flag.Lookup("update").Value.String() != "true" {
		t.Fatal("the chart's schema is out of date: run go test ./cmd/internal/config -run TestSettingsPage -update")
	}
	if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
		t.Fatal(err)
	}
}
