package tidy

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// Without the targets of v1, Pyroscope in dual mode never becomes ready. And with -architecture.storage=v2 in their place, its
// queries lack all profiles of v1. So the instructions for an existing Pyroscope must name the targets, and leave the mode alone.
func TestInstructionsKeepProfilesOfV1(t *testing.T) {
	targets := []string{
		"distributor,segment-writer,compaction-worker,query-frontend,query-backend,admin,tenant-settings,ad-hoc-profiles",
		"ingester,compactor,query-scheduler,querier,store-gateway",
	}
	for name, more := range map[string]string{
		"docs/pyroscope.md":                             "pyroscope -target=$V2,$V1 ",
		"docs/switching.md":                             "pyroscope -target=$V2,$V1 ",
		"deploy/helm/pyroscope-single-dual-values.yaml": "v1: true",
	} {
		content, err := os.ReadFile("../../../" + name)
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range slices.Concat(targets, []string{more}) {
			if !strings.Contains(string(content), want) {
				t.Errorf("%s lacks %q", name, want)
			}
		}
		if strings.Contains(string(content), "-architecture.storage=v2") {
			t.Errorf("%s turns dual mode off", name)
		}
	}
}
