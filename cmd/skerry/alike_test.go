package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/bench/local/addresstest"
	"github.com/skerrydb/skerry/cmd/internal/base/build"
	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// withoutJSON matches the commands that run until they are stopped, or whose output is a log, a script or stored rows.
var withoutJSON = regexp.MustCompile(`^(serve|node|router|mirror|completion|bench compare|demo( add-nodes| kill)?|` +
	`kubernetes (check|setup|shrink|test|stop)|inspect (tree|scan|get|check))$`)

func TestCommandsHaveJSON(t *testing.T) {
	for _, c := range commands() {
		if !withoutJSON.MatchString(c.Name) && c.FlagSet().Set("o", "json") != nil {
			t.Errorf("%s has no -o json", c.Name)
		}
	}
}

func TestFlagsAcceptTheSameValues(t *testing.T) {
	values := map[string][]string{
		"DURATION": {"1d", "1.5h", "1w2d"},
		"PERIOD":   {"1d", "1.5h", "1w2d"},
		"BYTES":    {"16MiB", "1GB", "33554432"},
		"BOOL":     {"true", "off", "Yes", "0"},
	}
	for _, c := range commands() {
		c.FlagSet().VisitAll(func(f *flag.Flag) {
			kind, _ := flags.SplitUsage(f.Usage)
			if flags.IsSwitch(f) {
				kind = "BOOL"
			}
			if values[kind] == nil {
				return
			}
			set := flags.New(c.Name)
			set.Var(f.Value, f.Name, f.Usage)
			for _, value := range values[kind] {
				if _, err := flags.Parse(set, []string{"-" + f.Name + "=" + value}); err != nil {
					t.Errorf("%s: %v", c.Name, err)
				}
			}
			if _, err := flags.Parse(set, []string{"-" + f.Name + "=1x"}); err == nil {
				t.Errorf("%s accepts -%s=1x", c.Name, f.Name)
			}
		})
	}
}

// Times and the cluster's settings are parsed only when a command runs, so this test looks for other parsers in the source.
func TestCommandsHaveNoParsersOfTheirOwn(t *testing.T) {
	parser := regexp.MustCompile(`\btime\.Parse\w*|strconv\.ParseBool`)
	for _, folder := range []string{"cli", "commands", "config"} {
		must(0, filepath.WalkDir("../internal/"+folder, func(path string, _ fs.DirEntry, err error) error {
			if err == nil && strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go") {
				if found := parser.Find(must(os.ReadFile(path))); found != nil {
					t.Errorf("%s uses %s: use package timearg, or flags.ParseBool", path, found)
				}
			}
			return err
		}))
	}
}

// An example is the command line of a change. Words in capitals are replaced by names from the test's cluster.
type example struct {
	line string
	// changes is what a dry run must predict for the first run. For the second it must predict no change.
	changes bool
	// typo is a variant of the line that must fail.
	typo string
}

// examples run in this order, each twice.
var examples = []example{
	{"settings set backup-every=1d leader-balance=false merging=no", true, "settings set backup-evry=1d"},
	{"upgrade finalize", false, ""},
	{"dlq take-over", false, ""},
	{"dlq retry -all", false, ""},
	{"dlq purge -all -confirm purge", false, ""},
	{"retention approve -period 1w -until 1h", false, ""},
	{"retention undo -since 1h STORAGE", false, ""},
	{"retention purge a -confirm a", false, "retention purge a -confirm b"},
	{"block remove OBJECT -confirm remove STORAGE", true, "block remove NO-OBJECT -confirm remove STORAGE"},
	{"rebuild -since 1h STORAGE", false, ""},
	{"check objects -repair -confirm remove -since 1h STORAGE", false, ""},
	{"backup remove BACKUP", true, "backup remove LOCATION/20200101T000000.000Z"},
	{"compaction pause", true, ""},
	{"compaction resume", true, ""},
	{"compaction retry -all", false, ""},
	{"ranges split 1 -wait", true, "ranges split 1 -at 1"},
	{"ranges merge FIRST -wait", true, "ranges merge 99"},
	{"groups remove 3 -keep", false, "groups remove 99"},
	{"tenants move a -to OTHER -wait", true, "tenants move aa -to 2"},
	{"tenants isolate a -wait", true, ""},
	{"tenants isolate a -undo -wait", true, "tenants isolate aa -undo"},
	{"rebalance resume", false, ""},
	{"rebalance stop", false, ""},
	{"leaders transfer 2 -to FOLLOWER -wait", true, "leaders transfer 99"},
	{"drain NODE", true, "drain 127.0.0.1:1"},
	{"drain NODE -off", true, ""},
	{"tenants delete b -service cart -confirm b/cart", true, "tenants delete b -service crat -confirm b/crat"},
	{"tenants delete b -confirm b", true, "tenants delete bb -confirm bb"},
}

// withoutExample says why a command that changes something is not among the examples.
var withoutExample = map[string]string{
	"groups create":     "each run creates new groups",
	"block add":         "blocks.txtar adds blocks",
	"import":            "its dry run does not contact the cluster; see import.txtar",
	"recover":           "it needs lost nodes; see disaster_test.go",
	"decommission":      "it needs a spare node, and shares its plan with drain",
	"replace":           "it needs a lost node, and shares its plan with drain",
	"ranges move":       "move_test.go repeats it at each stage of a move",
	"operations pause":  "it needs a running move; see move_test.go",
	"operations resume": "it needs a running move; see move_test.go",
	"operations cancel": "it needs a running move; see move_test.go",
	"rebalance start":   "it needs uneven groups; see rebalance_test.go",
	"rebalance pause":   "it needs a running rebalance; see rebalance_test.go",
	"compaction cancel": "it needs a running job; see compaction.txtar",
}

func TestEveryChangeHasAnExample(t *testing.T) {
	for _, c := range commands() {
		set := c.FlagSet()
		changes := set.Lookup("dry-run") != nil || set.Lookup("reason") != nil || set.Lookup("confirm") != nil
		shown := slices.ContainsFunc(examples, func(e example) bool { return strings.HasPrefix(e.line+" ", c.Name+" ") })
		if changes && !shown && withoutExample[c.Name] == "" {
			t.Errorf("%s changes something: add it to examples", c.Name)
		}
	}
}

// TestChangesCanBePreviewedAndRepeated runs the examples on three real nodes. Nothing listens at the first address.
func TestChangesCanBePreviewedAndRepeated(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3, "-groups", "2")
	for _, n := range s.nodes {
		n.stop()
		n.args = slices.Concat(n.args, s.storage(), []string{"-tenants.allow-delete"})
		n.start()
		n.awaitReady()
	}
	s.push(3)
	c := scripted{t, addresstest.Free(t, "127.0.0.1") + "," + s.addresses()}
	c.must("dlq take-over")
	for _, e := range examples {
		line, typo := c.expand(s, e.line), c.expand(s, e.typo)
		command, _ := cli.Find(commands(), strings.Fields(line))
		for _, want := range []bool{e.changes, false} {
			if command.FlagSet().Lookup("dry-run") != nil {
				// The segments of deleted data stay until a worker has rewritten them.
				want = want || command.Name == "tenants delete"
				if got := c.must(line + " -dry-run")["would_change"]; got != want {
					t.Errorf("%s: would_change is %v, want %v", line, got, want)
				}
			}
			if got, has := c.must(line)["would_change"]; has {
				t.Errorf("%s: would_change is %v without a dry run", line, got)
			}
		}
		if code, _, said := c.run(typo); typo != "" && code == exitOK {
			t.Errorf("%s has succeeded: %s", typo, said)
		}
	}
	if founded := c.must("init -nodes " + s.addresses()); founded["changed"] != false || founded["cluster_id"] == "" || founded["cluster_id"] == nil {
		t.Errorf("a repeated init says %v", founded)
	}
	c.must("backup -to " + s.path("backups"))
	if restored := c.must("restore -from " + s.path("backups") + " -data-dir " + s.path("new")); restored["data_dir"] != s.path("new") {
		t.Errorf("restore says %v", restored)
	}
	if version := c.must("version"); version["version"] != build.Read().Version {
		t.Errorf("version says %v", version)
	}
}

// scripted runs commands as a script does: with SKERRY_ADDR and -o json.
type scripted struct {
	t    *testing.T
	addr string
}

func (c scripted) run(line string) (code int, out, said string) {
	var stdout, stderr strings.Builder
	env := func(name string) (string, bool) { return c.addr, name == "SKERRY_ADDR" }
	code = run(c.t.Context(), cli.Streams{Out: &stdout, Err: &stderr, Env: env}, strings.Fields(line+" -o json"))
	return code, stdout.String(), stderr.String()
}

// must returns the output of a command, which must be one JSON object. It waits for the cluster only if that asks for it.
func (c scripted) must(line string) (document map[string]any) {
	c.t.Helper()
	code, out, said := 0, "", ""
	soon(c.t, line, func() bool {
		code, out, said = c.run(line)
		return code == exitOK || !strings.Contains(said, "UNAVAILABLE") && !strings.Contains(said, "-force to skip")
	})
	if err := json.Unmarshal([]byte(out), &document); err != nil || code != exitOK {
		c.t.Fatalf("%s: exit code %d, %v:\n%s%s", line, code, err, out, said)
	}
	return document
}

// expand replaces the words in capitals of an example.
func (c scripted) expand(s *site, line string) string {
	state := func() clusterstate.State {
		response := answered(s, s.s.admin.ClusterState, &adminv1.ClusterStateRequest{})
		return clusterstate.State{ClusterStateResponse: response.GetState()}
	}
	return regexp.MustCompile(`\b[A-Z][A-Z-]{3,}\b`).ReplaceAllStringFunc(line, func(word string) string {
		switch word {
		case "STORAGE":
			return strings.Join(s.storage(), " ")
		case "LOCATION":
			return s.path("backups")
		case "BACKUP":
			return c.must("backup -to " + s.path("backups"))["name"].(string)
		case "OBJECT":
			s.push(1)
			return s.name(s.segment(s.segments - 1))
		case "NO-OBJECT":
			return s.name(s.segment(99))
		case "NODE":
			return s.nodes[2].node
		case "FIRST":
			return fmt.Sprint(state().LastOf(1).GetAfter()[0].GetRangeId())
		case "OTHER": // The cluster has the groups 2 and 3.
			groups, _ := state().GetMap().GroupsOf("a")
			return fmt.Sprint(2 + 3 - groups[0])
		case "FOLLOWER":
			now := state()
			at := slices.IndexFunc(now.Present(), func(n *clusterv1.Node) bool { return n.GetNodeId() != now.Leader(2).Node })
			return now.Present()[at].GetNodeId()
		}
		panic(word)
	})
}
