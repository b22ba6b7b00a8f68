package main

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// TestOverridesArePreviewed tests the invariant previews-change-nothing, and that the change then removes what was shown.
func TestOverridesArePreviewed(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, content string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	var blocks []byte
	for _, tenant := range []string{"short", "big", "both", "same", `t<b>"&`} {
		for days := 0; days < 20; days += 2 {
			created := time.Now().Add(-time.Duration(days) * 24 * time.Hour)
			block, _ := (&metastorev1.BlockMeta{
				Id: ulid.MustNewDefault(created).String(), Tenant: 1, Shard: 1, CompactionLevel: 3, Size: 1 << 20,
				MinTime: created.UnixMilli(), MaxTime: created.UnixMilli(), StringTable: []string{"", tenant},
				Datasets: []*metastorev1.Dataset{{Tenant: 1, MinTime: created.UnixMilli(), MaxTime: created.UnixMilli()}},
			}).MarshalVT()
			blocks = append(binary.BigEndian.AppendUint32(blocks, uint32(len(block))), block...)
		}
	}
	const before = "overrides:\n  same: {retention_period: 90d}\n  t*: {retention_period: 0}\n"
	const after = `overrides:
  same: {retention_period: 90d, ingestion_rate_mb: 8}
  short: {retention_period: 5d}
  big: {skerry_max_stored_bytes: 4MiB}
  both: {retention_period: 15d, skerry_max_stored_bytes: 6MiB}
  new: {skerry_max_reads: 8}
`
	current, next := write("current.yaml", before), write("next.yaml", after)
	s := startServe(t, t.TempDir(), "-groups", "2", "-metastore.index.cleanup-interval", "1s", "-runtime-config.file", current,
		"-runtime-config.reload-period", "1s")
	s.says("block add "+write("blocks.pb", string(blocks)), "added 50 blocks")
	s.says("retention plan -overrides "+current, `^would change: none\n\nwould then be removed: none$`)
	s.says("retention plan -tenant short -overrides "+next, `^short +retention_period +31d +5d\n\n.*\n\n.*\nshort +7 +7.0 MiB\n\nwould first wait`)

	plan := func(flags ...string) (string, int) {
		return allOutput(t.Context(), append([]string{"retention", "plan", "-addr", s.conn.Target()}, flags...)...)
	}
	said, code := plan("-o", "json", "-overrides", next)
	var got struct {
		Changes  []struct{ Tenant, Limit, Before, After string }
		Removals []struct {
			Tenant string
			Blocks int `json:"removed_blocks"`
		}
	}
	const want = `{[{big skerry_max_stored_bytes none 4MiB} {both retention_period 31d 15d} {both skerry_max_stored_bytes none 6MiB} ` +
		`{new skerry_max_reads default 8} {short retention_period 31d 5d} {t* retention_period forever 31d} ` +
		`{t<b>"& retention_period held back 31d}] [{big 6} {both 4} {short 7}]}`
	if err := json.Unmarshal([]byte(said), &got); err != nil || code != exitOK || fmt.Sprint(got) != want {
		t.Fatalf("exit %d, %v: %v\n%s", code, err, got, said)
	}
	for content, want := range map[string]string{
		"overrides:\n  =1+1: {retention_period: 1d}\n":   `can be named "=1+1"`,
		"overrides:\n  a: {retention_period: 3m}\n":      "line 2",
		"overrides:\n  a:\n    retention_period: 1d":     "ends in the middle of a line", // A running node would refuse it.
		"overrides: {}\n" + strings.Repeat("#\n", 3<<20): "at most 4MiB",
	} {
		if said, code := plan("-overrides", write("bad.yaml", content)); code != exitFailure || !strings.Contains(said, want) {
			t.Errorf("%.50q: exit %d, want %q in: %s", content, code, want, said)
		}
	}
	s.says("retention plan -overrides "+current+","+next, `^warning: the given files are taken to replace`)
	if said, _ := plan(); strings.Contains(said, "approv") || s.blocksHeld() != 50 {
		t.Fatalf("a preview has changed something: %s", said)
	}

	write("current.yaml", after)
	approve := regexp.MustCompile(`(?m)^skerry (retention approve .*)$`)
	s.await("the removals of the preview", func() bool {
		said, _ := plan()
		for _, command := range approve.FindAllStringSubmatch(said, -1) {
			allOutput(t.Context(), strings.Fields(command[1])...)
		}
		return s.blocksHeld() == 50-6-4-7
	})
	s.says("retention plan -overrides "+next, `^would change: none$`)
	s.stop()
}

// The fake router ignores the overrides, and responds with a plan for its own.
func TestIgnoredOverridesGiveNoPlan(t *testing.T) {
	r, file := newFakeRun(t), filepath.Join(t.TempDir(), "overrides.yaml")
	if err := os.WriteFile(file, []byte("overrides: {}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	code := r.run(t.Context(), "retention plan -group 2 -o json -overrides "+file)
	if code != exitFailure || r.out.Len() > 0 || !strings.Contains(r.screen.String(), "has ignored -overrides") {
		t.Errorf("exit %d, %q, %q", code, r.out.String(), r.screen.String())
	}
}

// A preview names the clients of the nodes that will stop, and of no others.
func TestPreviewsNameClients(t *testing.T) {
	first := newNode(t, t.TempDir(), 53)
	first.args[0] = "serve"
	first.args = append(first.args, "-groups", "1")
	first.start()
	first.awaitReady()
	second := newNode(t, t.TempDir(), 54, "-join", first.node)
	second.start()
	second.awaitReady()
	conn, err := grpc.NewClient(first.grpc, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	request := &metastorev1.AddBlockRequest{Block: history("shop", 1, 1)[0]}
	if _, err := metastorev1.NewIndexServiceClient(conn).AddBlock(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	addBlock(t, second.grpc) // A command is no client to worry about.
	for _, command := range []string{"drain", "decommission", "replace"} {
		for node, want := range map[string]bool{first.node: true, second.node: false} {
			said, _ := allOutput(t.Context(), command, node, "-dry-run", "-force", "-addr", second.grpc)
			if strings.Contains(said, "has served Pyroscope lately (writer 127.") != want || strings.Contains(said, "not known") {
				t.Errorf("%s %s: %s", command, node, said)
			}
		}
	}
}
