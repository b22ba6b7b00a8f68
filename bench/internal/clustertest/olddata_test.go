package clustertest

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

var allReleases = flag.Bool("releases.all", false, "also run older commits than the last release: each takes minutes to build")

// recording is a folder with what a release has stored, and with the responses that it gave. See testdata/README.md.
type recording struct {
	release
	dir string
}

func recordingOf(r release) recording { return recording{r, filepath.Join("testdata", r.commit[:7])} }

// recordingWith returns the recording of the first release that has a feature.
func recordingWith(f clusterv1.Feature) recording {
	return recordingOf(releases[slices.IndexFunc(releases, func(r release) bool { return f.In(r.format) })])
}

func (r recording) archive(name string) string { return filepath.Join(r.dir, name+".tar.zst") }
func (r recording) answers(name string) string { return filepath.Join(r.dir, name+".txt") }

// site prepares a site of the current build with the recorded data directories.
func (r recording) site(t *testing.T, name string) *site {
	t.Helper()
	s := sites[name](t, binary(t), t.TempDir())
	unpackSite(t, s, r.archive(name))
	return s
}

func TestOldData(t *testing.T) {
	for _, r := range releases {
		t.Run(r.commit[:7], recordingOf(r).testData)
	}
}

func TestOldBackup(t *testing.T) {
	for _, r := range releases {
		if clusterv1.FeatureBackups.In(r.format) {
			t.Run(r.commit[:7], recordingOf(r).testBackup)
		}
	}
}

// The formats between the releases are recorded on demand, and then tested like a release.
func TestOldDataOfOtherFormats(t *testing.T) {
	if !*allReleases {
		t.Skip("takes -releases.all")
	}
	for _, r := range unreleased {
		t.Run(r.commit[:7], func(t *testing.T) {
			made := recording{r, t.TempDir()}
			made.record(t)
			made.testData(t)
		})
	}
}

func (r recording) testData(t *testing.T) {
	for name := range sites {
		t.Run(name+"/whole", func(t *testing.T) { r.testWhole(t, name) })
	}
	t.Run("nodes/in use", r.testInUse)
}

// testWhole requires the release's own responses from the current build: after the start, from a backup, after upgrade finalize, and
// after a restart. The data must then survive new blocks and compaction.
func (r recording) testWhole(t *testing.T, name string) {
	s, backups := r.site(t, name), t.TempDir()
	until, want := readAnswers(t, r.answers(name))
	conn := s.start(t)
	wantSame(t, want, allAnswers(t, conn))
	s.run(t, "backup", "-to", backups)
	restored := restoredSite(t, backups)
	wantSame(t, lasting(t, conn), lasting(t, restored.start(t)))
	restored.end(t)
	s.finalize(t)
	wantSame(t, want, allAnswers(t, conn))
	conn = s.restart(t, binary(t))
	wantSame(t, want, allAnswers(t, conn))
	data := dataOf(t, conn, until)
	for datum, times := range data {
		if times != 1 {
			t.Errorf("%s is found %d times", datum, times)
		}
	}
	if s.cluster == nil { // testInUse does this for the nodes
		useSite(t, s)
		wantSameData(t, data, dataOf(t, conn, until))
	}
}

// testInUse works with a recorded cluster. Until upgrade finalize, the cluster must refuse newer features, and store nothing that
// rules out a downgrade. The data must survive new blocks, compaction, the downgrade, moves of ranges and restarts.
func (r recording) testInUse(t *testing.T) {
	s, today := r.site(t, "nodes"), binary(t)
	until, _ := readAnswers(t, r.answers("nodes"))
	before := s.formats(t)
	conn := s.start(t)
	data := dataOf(t, conn, until)
	useSite(t, s)
	r.wantNothingNewer(t, s)
	if after := s.formats(t); slices.Min(after) != slices.Min(before) || slices.Max(after) != slices.Max(before) {
		t.Errorf("the directories had layouts %v, and have %v though nobody finalized the upgrade", before, after)
	}
	if *allReleases { // TestRollingUpgrade always downgrades to the last release.
		wantSameData(t, data, dataOf(t, s.restart(t, released(t, r.commit)), until))
		conn = s.restart(t, today)
	}
	s.finalize(t)
	s.run(t, "check", "replicas")
	moveRanges(t, today, s.address, len(rangesOf(t.Context(), t, conn)))
	useSite(t, s)
	soon(t, "all logs to have a journal", func() bool { return s.journals(t) == len(s.folders) })
	wantSameData(t, data, dataOf(t, conn, until))
	wantSameData(t, data, dataOf(t, s.restart(t, today), until))
	if *allReleases && r.format < clusterv1.MaxFormat {
		n := s.cluster.Nodes[0]
		wantRefused(t, n, released(t, r.commit), tooOldForTheData)
		n.Process.Path = today
		must(t, n.Start(), n.Process.AwaitReady(t.Context()))
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	must(t, s.cluster.AwaitConverged(ctx, time.Minute), s.cluster.CheckStores(ctx))
}

// wantNothingNewer checks that a cluster is still in the release's data format, and refuses the features of later ones.
func (r recording) wantNothingNewer(t *testing.T, s *site) {
	t.Helper()
	if got := formatOf(t, s.cluster); got != r.format || !clusterv1.FeatureJournal.In(r.format) && s.journals(t) > 0 {
		t.Fatalf("before the upgrade was finalized, format %d is active, want %d; %d logs have a journal", got, r.format, s.journals(t))
	}
	if !clusterv1.FeatureMoves.In(r.format) {
		wantNoMove(t, binary(t), s.address)
	}
	for command, feature := range map[string]clusterv1.Feature{
		"settings set partial-queries=on": clusterv1.FeaturePartialQueries,
		"settings set stream-groups=1":    clusterv1.FeatureChosenStreamGroups,
		"settings set job-segments=40":    clusterv1.FeatureJobSize,
		"settings set backup-every=2h":    clusterv1.FeatureBackups,
		"check replicas":                  clusterv1.FeatureComparisons,
		"recover 2":                       clusterv1.FeatureBackups,
		"rebalance start":                 clusterv1.FeatureRebalancing,
		"groups create -fill":             clusterv1.FeatureRebalancing,
		"settings set rebalance=auto":     clusterv1.FeatureRebalancing,
	} {
		if !feature.In(r.format) {
			operator(t, binary(t), s.address)(command, 1, "skerry upgrade finalize")
		}
	}
}

// testBackup checks that a backup which the release made during compaction is restored completely, and then works in the newest data
// format.
func (r recording) testBackup(t *testing.T) {
	place := t.TempDir()
	unpack(t, r.archive("backup"), place)
	until, recorded := readAnswers(t, r.answers("serve"))
	original := r.site(t, "serve")
	conn := original.start(t)
	wantSame(t, recorded, allAnswers(t, conn))
	want := lasting(t, conn)
	original.end(t)
	s := restoredSite(t, filepath.Join(place, "backup"))
	conn = s.start(t)
	wantSame(t, want, lasting(t, conn))
	data := dataOf(t, conn, until)
	s.run(t, "restore", "finish")
	s.finalize(t)
	wantSame(t, want, lasting(t, conn))
	useSite(t, s)
	wantSameData(t, data, dataOf(t, s.restart(t, binary(t)), until))
}

// The first release that could delete a service left no records of deletions in the bucket. The current build adds them.
func TestUpgradeRecordsEarlierDeletions(t *testing.T) {
	s := recordingWith(clusterv1.FeatureServiceDeletion).site(t, "serve")
	bucket := filepath.Join(s.folders["serve"], "objects")
	s.args = []string{"-storage.filesystem.dir", bucket}
	s.start(t)
	soon(t, "the deletions of a service and of two tenants to have a record", func() bool {
		found, _ := filepath.Glob(filepath.Join(bucket, "skerry-record-deletion-*.json")) // The pattern is valid.
		return len(found) == 3
	})
}

// newestLayout is the lowest layout of a data directory once the cluster has activated the newest data format. Releases without that
// format refuse such a directory. Layouts and data formats are numbered separately.
const newestLayout = 50

// finalize activates the newest data format.
func (s *site) finalize(t *testing.T) {
	t.Helper()
	s.run(t, "upgrade", "finalize", "-wait")
	soon(t, "the directories to have the newest layout", func() bool { return slices.Min(s.formats(t)) >= newestLayout })
}

// restoredSite restores the newest backup in a directory into a new server, without starting it.
func restoredSite(t *testing.T, place string) *site {
	t.Helper()
	s := serveSite(t, binary(t), t.TempDir())
	output, err := exec.CommandContext(t.Context(), binary(t), "restore", "-from", place, "-data-dir", s.folders["serve"]).CombinedOutput()
	if err != nil {
		t.Fatalf("skerry restore: %v: %s", err, output)
	}
	return s
}

var (
	jobLine       = regexp.MustCompile(`^group \d+: job \S+ of (?P<key>.*), made at \d+: (?P<blocks>\d+) sources`)
	queueLine     = regexp.MustCompile(`^group \d+: (?P<blocks>\d+) blocks of (?P<key>.*) wait for compaction$`)
	tombstoneLine = regexp.MustCompile(`^group \d+: (tombstone .*?)(?: restored)?( of \d+ blocks since \d+),`)
)

// lasting returns the parts of the responses that a restore preserves. The other parts change, because a restore
// creates new groups and ranges, and puts the source blocks of compaction jobs back into the queue. A backup omits
// imported tombstones, because a later block may cancel them. A block's strings are in the order in which its shard has
// first seen them, which a restore changes too.
func lasting(t *testing.T, conn *grpc.ClientConn) (lines []string) {
	t.Helper()
	waiting := map[string]int{}
	for _, line := range answersIn(t, conn, (*metastorev1.BlockMeta).Canonical) {
		if strings.HasPrefix(line, "tenant ") || strings.HasPrefix(line, "setting ") {
			lines = append(lines, line)
		}
		if found := tombstoneLine.FindStringSubmatch(line); found != nil && !strings.HasPrefix(found[1], "tombstone imported:") {
			lines = append(lines, found[1]+found[2])
		}
		for _, pattern := range []*regexp.Regexp{jobLine, queueLine} {
			if found := pattern.FindStringSubmatch(line); found != nil {
				blocks, _ := strconv.Atoi(found[pattern.SubexpIndex("blocks")])
				waiting[found[pattern.SubexpIndex("key")]] += blocks
			}
		}
	}
	for key, blocks := range waiting {
		lines = append(lines, fmt.Sprintf("%d blocks of %s are to be compacted", blocks, key))
	}
	return lines
}

// readAnswers reads a file of recorded responses. It also returns the end time of the recorded data.
func readAnswers(t *testing.T, path string) (until int64, lines []string) {
	t.Helper()
	content, err := os.ReadFile(path)
	must(t, err)
	first, rest, _ := strings.Cut(strings.TrimSuffix(string(content), "\n"), "\n")
	until, err = strconv.ParseInt(strings.TrimPrefix(first, "until "), 10, 64)
	must(t, err)
	return until, strings.Split(rest, "\n")
}

// shown limits the number of differences that a test prints.
const shown = 10

func wantSame(t *testing.T, want, got []string) {
	t.Helper()
	told := 0
	differ := func(what string, from, in []string) {
		for _, line := range from {
			if !slices.Contains(in, line) && told < shown {
				t.Errorf("%s: %s", what, line)
				told++
			}
		}
	}
	differ("lost", want, got)
	differ("new", got, want)
	if told == 0 && len(want) != len(got) {
		t.Errorf("%d answers, want %d", len(got), len(want))
	}
}

func wantSameData(t *testing.T, want, got map[string]int) {
	t.Helper()
	told := 0
	for datum, times := range want {
		if got[datum] != times && told < shown {
			t.Errorf("%s was found %d times, and is now %d times", datum, times, got[datum])
			told++
		}
	}
	if len(got) != len(want) {
		t.Errorf("%d data, want %d", len(got), len(want))
	}
}
