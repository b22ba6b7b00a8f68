package tidy

import (
	"fmt"
	"go/ast"
	"go/token"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const module = "github.com/skerrydb/skerry"

// border is an import boundary: it restricts what the non-test files of a folder and its subfolders may use. If borders are
// nested, the innermost one applies. Only direct imports are checked.
type border struct {
	folder string
	reason string
	// ours lists the only folders of this module that may be imported.
	ours []string
	// deny lists external packages that may not be imported, including their subpackages.
	deny []string
	// The field allow lists exact import paths that may be imported even though the field deny covers them.
	allow []string
	// calls lists forbidden functions by package. The rest of each package stays allowed.
	calls map[string][]string
	// noGoStatements forbids starting goroutines.
	noGoStatements bool
}

const (
	dragonboat = "github.com/lni/dragonboat/v4"
	grpcModule = "google.golang.org/grpc"
	zap        = "go.uber.org/zap"
	// This is the metrics library. The selector parser in prometheus/prometheus is a different module.
	prometheus = "github.com/prometheus/client_golang"
)

var clock = []string{"Now", "Since", "Until", "Sleep", "After", "AfterFunc", "Tick", "NewTimer", "NewTicker"}

// sharedRandom lists the functions of math/rand and math/rand/v2 that use the global source.
var sharedRandom = []string{
	"ExpFloat64", "Float32", "Float64", "Int", "Int31", "Int31n", "Int32", "Int32N", "Int63", "Int63n", "Int64", "Int64N", "IntN", "Intn",
	"N", "NormFloat64", "Perm", "Read", "Seed", "Shuffle", "Uint", "Uint32", "Uint32N", "Uint64", "Uint64N", "UintN",
}

var borders = []border{
	{
		folder: "proto", ours: []string{"proto"},
		reason: "everybody speaks this vocabulary: what it imported, everybody would",
	},
	{
		folder: "internal", ours: []string{"internal"},
		reason: "nodes, routers and buckets share it, so it must know none of them",
	},
	{
		folder: "internal/events", ours: []string{"internal/fsync", "proto"},
		reason: "every part of a server writes events, so it must know none of them",
	},
	{
		folder: "shardgroup/removed", ours: []string{"internal/patterns", "planner/retention", "storage/objects", "proto"},
		reason: "its facts outlive the cluster, so it must know no node",
	},
	{
		folder: "internal/reasons", ours: []string{"proto"},
		reason: "routers count by it and doctor concludes from it, so it must know neither",
	},
	{
		folder: "internal/settingtable", ours: []string{"internal/bytesize", "proto"},
		reason: "commands parse by it and nodes describe changes by it, so it must know neither",
	},
	{
		folder: "internal/harness/history", ours: []string{"internal", "proto"},
		reason: "it judges a cluster from outside, so it knows only the API",
	},
	{
		folder: "internal/harness/synthetic", ours: []string{"proto"},
		reason: "benchmarks and the demo share it, so it must know no server",
	},
	{
		folder: "internal/profileids", ours: []string{"internal/profileids", "proto"},
		reason: "commands read the profiles of objects, and the tests of several folders write them",
	},
	{
		folder: "internal/refusal", ours: []string{"proto"},
		reason: "the state machine imports it, so it must bring in nothing else",
	},
	{
		folder: "internal/harness/merge", ours: []string{"proto", "internal/harness/synthetic"},
		reason: "it stands for Pyroscope's workers, so it must know nothing of the server",
	},
	{
		folder: "internal/harness/testworker", ours: []string{"proto"},
		reason: "it stands for Pyroscope, so it must know nothing of the server",
	},
	{
		folder: "internal/harness/testworker/release",
		ours:   []string{"proto", "internal/harness/testworker", "internal/harness/merge"},
		reason: "it stands for Pyroscope, so it must know nothing of the server",
	},
	{
		folder: "storage", ours: []string{"storage", "internal"},
		reason: "a store of bytes that knows nothing of blocks can be tested against another one and replaced",
	},
	{
		folder: "statemachine", ours: []string{"statemachine", "storage", "proto", "internal/refusal"},
		deny:  []string{grpcModule, "os", "net", "log", zap, prometheus, "math/rand", "crypto/rand", dragonboat},
		allow: []string{dragonboat + "/statemachine"},
		calls: map[string][]string{"time": clock}, noGoStatements: true,
		reason: "replicas stay equal only if the log entry is the only input and the transaction the only output",
	},
	{
		folder: "planner",
		ours: []string{
			"planner", "proto", "internal/shell", "internal/patterns", "internal/bill", "internal/reasons", "internal/words",
			"internal/findingcode", "internal/mirrorstate",
			"internal/harness/testworker", // for the simulation
		},
		// No external packages are allowed except the standard library.
		deny: []string{
			"net", "os", "log", "crypto/rand", "testing",
			"github.com", "golang.org", "google.golang.org", "go.uber.org", "go.etcd.io", "go.yaml.in", "pgregory.net",
		},
		calls: map[string][]string{
			"time": clock, "math/rand": sharedRandom, "math/rand/v2": sharedRandom,
		},
		noGoStatements: true,
		reason:         "a plan is a function of what it is given, so that simulations repeat and the log carries decisions",
	},
	{
		folder: "shardgroup", ours: []string{"shardgroup", "planner", "statemachine", "storage", "proto", "internal"},
		reason: "it introduces planner and state machine to each other, and knows nothing of those who route to it",
	},
	{
		folder: "shardgroup/internal/recorder/records", ours: []string{"storage/objects", "proto"},
		reason: "nodes write these objects and commands read them, so it must know neither",
	},
	{
		folder: "shardgroup/backup", ours: []string{"shardgroup/internal/recorder/records", "storage/objects", "proto", "internal"},
		reason: "it works through the node API only, so that a command and a node's schedule do the same",
	},
	{
		folder: "router", ours: []string{"router", "planner/offers", "planner/doctor", "proto", "internal"},
		reason: "it runs without state, also in a process without groups: groups are reached by their API only",
	},
	{
		folder: "bench",
		ours: []string{
			"bench", "proto", "internal/harness", "internal/cgroup", "internal/retry", "internal/profileids",
		},
		reason: "an outside client checks answers only if it shares nothing with those who give them",
	},
	{
		folder: "bench/internal/engine", ours: []string{"bench", "statemachine", "storage", "proto"},
		reason: "here the state machine answers in a server's place, to compare storage engines: it gives answers and checks none",
	},
	{
		folder: "cmd", ours: []string{"cmd", "bench", "shardgroup", "router", "planner", "statemachine", "storage", "proto", "internal"},
		reason: "the binary wires the parts, the client that measures it among them; they know nothing of it",
	},
	{
		folder: "cmd/internal/migrate/importer",
		ours:   []string{"cmd/internal/migrate/pyroscopedb", "cmd/internal/migrate/fewerobjects", "internal/patterns", "internal/retry", "proto"},
		reason: "it moves an index through the API, so that any cluster can take it",
	},
	{
		folder: "cmd/internal/migrate/mirror",
		ours: []string{
			"cmd/internal/migrate/fewerobjects", "internal/partial", "internal/profileids", "shardgroup/removed",
			"internal/mirrorstate", "internal/patterns", "internal/retry", "internal/shell", "storage/objects", "proto",
		},
		reason: "it knows both metastores only by their APIs, and the bucket that they share",
	},
	{
		folder: "cmd/internal/recovery/rebuild",
		ours: []string{
			"cmd/internal/recovery/rebuild", "shardgroup/backup", "internal/profileids", "internal/shell", "storage/objects", "proto",
			"internal/retry", "shardgroup/removed",
		},
		reason: "what the bucket holds is judged without the index that may have lost it",
	},
}

// notYet lists folders that have a border but no code yet. Remove a folder when it gets its first Go file.
var notYet = []string{}

// respected checks every border, and that each border's folder contains code.
func respected(borders []border, notYet []string) rule {
	return func(tree fs.FS) ([]string, error) {
		var offences []string
		present := map[string]bool{}
		err := goFiles(tree, func(name string, _ []byte, file *ast.File, positions *token.FileSet) error {
			for _, b := range borders {
				if !inFolder(name, b.folder) || isTest(name) || !innermost(borders, b, name) {
					continue
				}
				present[b.folder] = true
				for _, offence := range b.offences(file) {
					at := positions.Position(offence.at)
					offences = append(offences, fmt.Sprintf("%s:%d: %s: %s", name, at.Line, offence.what, b.reason))
				}
			}
			return nil
		})
		for _, b := range borders {
			switch expected := !slices.Contains(notYet, b.folder); {
			case expected && !present[b.folder]:
				offences = append(offences, b.folder+": no Go files: the rules about it would pass for nothing; move them along")
			case !expected && present[b.folder]:
				offences = append(offences, b.folder+": has Go files: remove it from notYet")
			}
		}
		for _, folder := range notYet {
			if !slices.ContainsFunc(borders, func(b border) bool { return b.folder == folder }) {
				offences = append(offences, folder+": in notYet, but no rule names it")
			}
		}
		return offences, err
	}
}

// innermost reports whether b is the innermost border around a file.
func innermost(borders []border, b border, name string) bool {
	return !slices.ContainsFunc(borders, func(other border) bool {
		return len(other.folder) > len(b.folder) && inFolder(name, other.folder)
	})
}

type offence struct {
	at   token.Pos
	what string
}

func (b border) offences(file *ast.File) []offence {
	var found []offence
	// watched maps the local names of packages with forbidden functions to their import paths.
	watched := map[string]string{}
	for _, spec := range file.Imports {
		imported, err := strconv.Unquote(spec.Path.Value)
		if err != nil || !b.mayImport(imported) {
			found = append(found, offence{spec.Pos(), "must not import " + imported})
		}
		if _, some := b.calls[imported]; !some {
			continue
		}
		switch local := localName(spec, imported); local {
		case ".":
			found = append(found, offence{spec.Pos(), "must not import all names of " + imported})
		default:
			watched[local] = imported
		}
	}
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.GoStmt:
			if b.noGoStatements {
				found = append(found, offence{node.Pos(), "must not start goroutines"})
			}
		case *ast.SelectorExpr:
			// An identifier that is declared in this file is not a package name.
			x, ok := node.X.(*ast.Ident)
			if ok && x.Obj == nil && slices.Contains(b.calls[watched[x.Name]], node.Sel.Name) {
				found = append(found, offence{node.Pos(), "must not use " + watched[x.Name] + "." + node.Sel.Name})
			}
		}
		return true
	})
	return found
}

func (b border) mayImport(imported string) bool {
	if imported == module {
		return false
	}
	if ours, mine := strings.CutPrefix(imported, module+"/"); mine {
		return slices.ContainsFunc(b.ours, func(folder string) bool { return isOrBelow(ours, folder) })
	}
	return slices.Contains(b.allow, imported) ||
		!slices.ContainsFunc(b.deny, func(denied string) bool { return isOrBelow(imported, denied) })
}

func isOrBelow(name, folder string) bool {
	return name == folder || strings.HasPrefix(name, folder+"/")
}

// localName returns the name under which a file imports a package of the standard library.
func localName(spec *ast.ImportSpec, imported string) string {
	if spec.Name != nil {
		return spec.Name.Name
	}
	if path.Base(imported) == "v2" {
		return path.Base(path.Dir(imported))
	}
	return path.Base(imported)
}

func TestBorders(t *testing.T) {
	keeps(t, respected(borders, notYet))
}

// TestBordersBreak checks each border against a file that violates all its restrictions.
func TestBordersBreak(t *testing.T) {
	for _, b := range borders {
		t.Run(b.folder, func(t *testing.T) {
			name := b.folder + "/deep/a.go"
			lines, want := []string{"package a", ""}, []string{}
			refuse := func(line, what string) {
				lines = append(lines, line)
				want = append(want, fmt.Sprintf("%s:%d: %s", name, len(lines), what))
			}
			for _, other := range borders {
				if !slices.ContainsFunc(b.ours, func(folder string) bool { return isOrBelow(other.folder, folder) }) {
					refuse(fmt.Sprintf("import _ %q", module+"/"+other.folder+"/x"), "must not import ")
				}
			}
			for _, denied := range b.deny {
				refuse(fmt.Sprintf("import _ %q", denied), "must not import "+denied)
				refuse(fmt.Sprintf("import _ %q", denied+"/x"), "must not import "+denied+"/x")
			}
			for _, allowed := range append(b.allow, "fmt", "time", "osmosis", module+"/"+b.ours[0]) {
				lines = append(lines, fmt.Sprintf("import _ %q", allowed))
			}
			packages := slices.Sorted(maps.Keys(b.calls))
			for i, imported := range packages {
				lines = append(lines, fmt.Sprintf("import p%d %q", i, imported))
			}
			for i, imported := range packages {
				for _, function := range b.calls[imported] {
					refuse(fmt.Sprintf("var _ = p%d.%s", i, function), "must not use "+imported+"."+function)
				}
			}
			if b.noGoStatements {
				refuse("func f() { go f() }", "must not start goroutines")
			}
			source := strings.Join(lines, "\n") + "\n"
			slices.Sort(want)
			breaks(t, respected([]border{b}, nil), []string{name, source, b.folder + "/deep/a_test.go", source}, want...)
		})
	}
}

func TestBordersSeeThroughNames(t *testing.T) {
	b := border{folder: "a", ours: []string{"a"}, calls: map[string][]string{"time": {"Now"}, "math/rand/v2": {"IntN"}}}
	breaks(t, respected([]border{b}, nil), []string{
		"a/dot.go", "package a\n\nimport . \"time\"\n",
		"a/other.go", "package a\n\nimport clock \"time\"\n\nvar now = clock.Now\n",
		"a/rand.go", "package a\n\nimport \"math/rand/v2\"\n\nvar n = rand.IntN(3)\nvar r = rand.New(nil)\n",
		"a/fine.go", "package a\n\nimport \"time\"\n\ntype T struct{ Now int }\n\nfunc f(time T) int { return time.Now }\n\nvar h = time.Hour\n",
		"ab/b.go", "package b\n\nimport \"time\"\n\nvar now = time.Now()\n",
	}, "a/dot.go:3: must not import all", "a/other.go:5: must not use time.Now", "a/rand.go:5: must not use math/rand/v2.IntN")
}

func TestInnermostBorderCounts(t *testing.T) {
	some := []border{{folder: "a", ours: []string{"a"}}, {folder: "a/in", ours: []string{"a", "b"}}}
	breaks(t, respected(some, nil), []string{
		"a/a.go", fmt.Sprintf("package a\n\nimport _ %q\n", module+"/b"),
		"a/in/a.go", fmt.Sprintf("package in\n\nimport (\n\t_ %q\n\t_ %q\n)\n", module+"/b", module+"/c"),
	}, "a/a.go:3: must not import "+module+"/b", "a/in/a.go:5: must not import "+module+"/c")
}

func TestBordersNeedSomethingBehind(t *testing.T) {
	some := []border{{folder: "here", ours: []string{"here"}}, {folder: "begun", ours: []string{"begun"}}, {folder: "gone"}, {folder: "later"}}
	breaks(t, respected(some, []string{"begun", "later", "unruled"}), []string{
		"here/a.go", "package a\n", "begun/deep/a.go", "package a\n", "gone/a_test.go", "package a\n",
	}, "begun: has Go files", "gone: no Go files", "unruled: in notYet")
}
