package config

import (
	"io"
	"os"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/skerrydb/skerry/shardgroup/overrides"
)

// releases names the complete configurations in testdata. The keys that Skerry checks one by one are the same in
// 2.2 to 2.5, and each limit of those releases is in one of the files.
var releases = []string{"pyroscope-2.2.1.yaml", "pyroscope-2.5.1.yaml"}

func TestPrintedConfigurationsLoad(t *testing.T) {
	for _, name := range releases {
		for command, more := range map[Command][]string{CommandServe: nil, CommandNode: {"-join=a:1"}, CommandRouter: {"-join=a:1"}} {
			got, err := Parse(command, append(more, "-config.file", "testdata/"+name), environment(), io.Discard)
			if err != nil || warnings(got) != "" || got.HasNode() && got.ObjectsDir != "./data/v2/shared" {
				t.Errorf("%s with %s: %v, bucket %q, warnings %q", command, name, err, got.ObjectsDir, warnings(got))
			}
		}
	}
}

// limitsIn returns the limits of a file in testdata.
func limitsIn(t *testing.T, name string) map[string]yaml.Node {
	t.Helper()
	var file struct{ Limits map[string]yaml.Node }
	content, err := os.ReadFile("testdata/" + name)
	if err == nil {
		err = yaml.Unmarshal(content, &file)
	}
	if err != nil || len(file.Limits) == 0 {
		t.Fatalf("%s has %d limits: %v", name, len(file.Limits), err)
	}
	return file.Limits
}

func TestEveryLimitOfPyroscopeKeepsRetention(t *testing.T) {
	const week = 7 * 24 * time.Hour
	for _, file := range append(releases, "nested-limits.yaml") {
		limits := limitsIn(t, file)
		delete(limits, "retention_period")
		for name, value := range limits {
			entry := map[string]any{"retention_period": "7d", name: &value}
			content, err := yaml.Marshal(map[string]any{"overrides": map[string]any{"shop": entry}})
			if err != nil {
				t.Fatal(err)
			}
			got, err := overrides.Parse(content)
			if err != nil || got.Periods["shop"] != week || got.FaultCount+len(got.Warnings) > 0 {
				t.Errorf("%s of %s: got %+v, %v", name, file, got, err)
			}
			// Today's limits are the best sample of later ones. Only v1's retention would be refused if it were new.
			if overrides.MayBeNew(name, &value) == (name == "compactor_blocks_retention_period") {
				t.Errorf("%s of %s would be judged wrongly if it were new", name, file)
			}
		}
	}
}

// Skerry compacts in its own way, which changes no result, so a file that tunes Pyroscope's compaction loads.
func TestTunedCompactionLoads(t *testing.T) {
	const tuned = "metastore: {max_compaction_level: 4, levels: [{maxblocks: 5}], cleanupdelay: 1m}"
	got, err := Parse(CommandServe, []string{"-config.file", writeFile(t, tuned)}, environment(), io.Discard)
	if err != nil || len(got.Unused) != 3 {
		t.Errorf("%v; the unused keys are %v", err, got.Unused)
	}
}
