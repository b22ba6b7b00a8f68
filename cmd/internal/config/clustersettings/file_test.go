package clustersettings

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/internal/textfile/textfiletest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

func applyFile(t *testing.T, content string, to *clusterv1.Settings, format uint32) (*clusterv1.Settings, error) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "settings.yaml")
	if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	args, err := ReadFile(file, func(name string) (string, bool) { return "/shared", name == "PLACE" })
	if err != nil {
		return nil, err
	}
	changed := proto.CloneOf(to)
	if err := Change(changed, args); err != nil {
		return nil, err
	}
	return changed, changed.Check(format)
}

func TestFileChangesOnlyItsKeys(t *testing.T) {
	const text = "---\n# Backups\nbackup-to: ${PLACE}/b\nbackup_keep: \"24\" # a day\nmerging: off\njob-segments: default\n"
	want := &clusterv1.Settings{BackupTo: "/shared/b", BackupKeep: 24, ReplicationFactor: 5}
	files := textfiletest.Saved(text)
	files["plain"] = text
	for how, content := range files {
		before := &clusterv1.Settings{ReplicationFactor: 5, Merging: true, JobSegments: 60}
		if got, err := applyFile(t, content, before, clusterv1.MaxFormat); err != nil || !proto.Equal(got, want) {
			t.Errorf("%s: got %v, %v", how, got, err)
		}
	}
}

func TestPrintedFileRoundTrips(t *testing.T) {
	every := &clusterv1.Settings{}
	err := Change(every, append(strings.Fields(`replication-factor=3 directory-replicas=7 repair-after=never leader-balance=off
		rebalance=off rebalance-after=90s rebalance-rate=5000001 rebalance-moves=3 group-adds=1000000 stream-groups=2 backup-every=36h
		backup-keep=7 compare-every=never job-segments=60 job-bytes=1.5GiB merging=off merge-dataset-bytes=5MB partial-queries=on`),
		"backup-to=/ä: b #${c}"))
	if err != nil {
		t.Fatal(err)
	}
	fresh := &clusterv1.Settings{Merging: true, MergeDatasetBytes: clusterv1.DefaultMergeDatasetBytes}
	for _, c := range []struct {
		printed, before *clusterv1.Settings
		format          uint32
	}{
		{every, every, clusterv1.MaxFormat}, {every, fresh, clusterv1.MaxFormat}, {fresh, every, clusterv1.MaxFormat},
		{&clusterv1.Settings{}, &clusterv1.Settings{}, 1}, // The oldest format must accept what it prints.
	} {
		text := FormatFile(Views(&clusterv1.RangeMap{Cluster: &clusterv1.Cluster{Settings: c.printed}}))
		if got, err := applyFile(t, text, c.before, c.format); err != nil || !proto.Equal(got, c.printed) {
			t.Errorf("got %v, %v from:\n%s", got, err, text)
		}
	}
}

func TestWrongFileNamesTheLine(t *testing.T) {
	for line, want := range map[string]string{
		"backup-evry: 1h":                 `line 2: "backup-evry" is not a setting: did you mean backup-every?`,
		"backup-every: often":             `line 2: backup-every is "often": want`,
		"backup-every:":                   "line 2: backup-every: want one value",
		"backup_keep: 8":                  "line 2: backup-keep was already given on line 1",
		"server: {http_listen_port: 1}":   `line 2: "server" is not a setting`,
		"retention_period: 7d":            `line 2: "retention_period" is a setting of each process`,
		"\tmerging: on":                   "line 2 is indented with a tab",
		"merging: maybe\njob-segments: 1": `line 3: job-segments is "1"`,
	} {
		_, err := applyFile(t, "backup-keep: 7\n"+line+"\n", &clusterv1.Settings{}, clusterv1.MaxFormat)
		if _, usage := errors.AsType[*flags.UsageError](err); !usage || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %s", line, err, want)
		}
	}
}

func TestEmptyFileIsRefused(t *testing.T) {
	if _, err := applyFile(t, "# nothing\n", &clusterv1.Settings{}, clusterv1.MaxFormat); err == nil {
		t.Error("a file without settings was accepted")
	}
}
