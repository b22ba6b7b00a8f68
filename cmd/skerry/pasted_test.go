package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/internal/shell"
)

var oddNames = []string{"plain", "-x", "and", "a.", `it's "$(x)" \ ; b, (c)!`, "a  b\n\xff", "skerry doctor", "ü*", "-addr"}

// advice is a printed command, with the name that it must carry.
type advice struct{ place, command, name string }

// adviceIn returns the commands in the texts of a file, and what its calls of shell.Command make of odd names.
func adviceIn(t *testing.T, path string) (all []advice) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	numbers := regexp.MustCompile(`%(\[\d\])?d`)
	ast.Inspect(file, func(node ast.Node) bool {
		if call, ok := node.(*ast.CallExpr); ok && types.ExprString(call.Fun) == "shell.Command" && len(call.Args) > 1 {
			pattern, _ := joined(call.Args[0])
			for _, name := range oddNames {
				command := shell.Command(pattern, slices.Repeat([]string{name}, len(call.Args)-1)...)
				all = append(all, advice{files.Position(node.Pos()).String(), command, name})
			}
		}
		return true
	})
	ast.Inspect(file, func(node ast.Node) bool {
		text, isText := joined(node)
		for _, p := range shell.Split(numbers.ReplaceAllString(text, "2")) {
			if p.Command != "" && !prose.MatchString(strings.TrimPrefix(p.Command, "skerry ")) {
				all = append(all, advice{files.Position(node.Pos()).String(), p.Command, ""})
			}
		}
		return !isText
	})
	return all
}

// Each piece of advice goes into a sentence, gets its flags, and is copied from there into bash and the real parser.
func TestAdviceCanBePasted(t *testing.T) {
	slowtest.Skip(t)
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("NOT TESTED: there is no bash")
	}
	var all []advice
	skipped := regexp.MustCompile(`_test\.go$|\.pb\.go$|/(simcluster|routertest|completion|bench)/`)
	err := filepath.WalkDir(filepath.Join("..", ".."), func(path string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(path, ".go") && !skipped.MatchString(path) {
			all = append(all, adviceIn(t, path)...)
		}
		return err
	})
	if err != nil || len(all) < 400 {
		t.Fatalf("%d commands, %v", len(all), err)
	}
	for _, page := range []string{"runbooks.md", "troubleshooting.md"} {
		content, err := os.ReadFile(filepath.Join("..", "..", "docs", page))
		if err != nil {
			t.Fatal(err)
		}
		for _, span := range regexp.MustCompile("`(skerry [a-z][^`]*)`").FindAllStringSubmatch(string(content), -1) {
			all = append(all, advice{page, strings.Join(strings.Fields(span[1]), " "), ""})
		}
	}
	given := shell.Given{"addr": "[::1]:9095", "token-file": "my token", "insecure-token": "", "config.file": "a b.yaml"}
	table := commands()
	script := `skerry() { printf '%s\0' "$@"; printf '\1'; }` + "\n"
	for _, a := range all {
		completed := shell.Complete("to go on, run: "+a.command+"; then wait", given, cli.Catalog(table))
		script += shell.Split(completed)[0].Command + "\n"
	}
	bash := exec.Command("bash")
	bash.Dir = t.TempDir()
	bash.Stdin = strings.NewReader(script)
	output, err := bash.CombinedOutput()
	lines := strings.Split(string(output), "\x00\x01")
	if err != nil || len(lines) != len(all)+1 {
		t.Fatalf("%d of %d commands ran: %v: %s", len(lines)-1, len(all), err, regexp.MustCompile(`bash: .*`).FindAll(output, -1))
	}
	for i, a := range all {
		if err := a.check(table, strings.Split(lines[i], "\x00")); err != nil {
			t.Errorf("%s: %s: %v", a.place, a.command, err)
		}
	}
	wantNoUsageError(t, all)
}

// mentions matches the place and text of help that only names a command, such as "the output of skerry block get".
var mentions = regexp.MustCompile(`(blockfile/readable|backups/recover|blocks/get|cluster/(control|groups|node_state|remove)|` +
	`configcheck/configcheck|kubernetes/(setup|shrink)|history/recovery|doctor/signs|raft/metrics)\.go|` +
	`objects.go.* block remove$|purge.go.* undo$`)

// wantNoUsageError runs the advice that calls a router. Only the command itself knows which flags it needs together. The
// server implements nothing, so each command ends at its first call.
func wantNoUsageError(t *testing.T, all []advice) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	go func() { _ = server.Serve(listener) }() // It returns after Stop.
	defer server.Stop()
	// ran has the usage error of each command line, or "".
	addr, catalog, ran := listener.Addr().String(), cli.Catalog(commands()), map[string]string{}
	given := shell.Given{"addr": addr, "storage.filesystem.dir": t.TempDir()}
	filled := strings.NewReplacer("KEY", "dlq/1/anonymous/01JGJ5N9G0Z8Q4V6X2K3M7P1RT/meta.pb",
		"OBJECT", "blocks/1/acme/01JGJ5N9G0Z8Q4V6X2K3M7P1RT/block.bin", "GROUP", "2", "OPERATION", "2", "=N", "=2",
		"-config.file FILE", "", "LOCATION", t.TempDir(), "-to DIR", "-to "+t.TempDir())
	for _, a := range all {
		line := regexp.MustCompile(`-addr \S+`).ReplaceAllString(filled.Replace(a.command), "")
		line = shell.Complete(strings.Join(strings.Fields(line), " "), given, catalog)
		args := strings.Fields(line)[1:]
		if a.name != "" || !slices.Contains(args, addr) || mentions.MatchString(a.place+" "+a.command) {
			continue
		}
		if _, known := ran[line]; !known {
			ran[line] = ""
			if code, said := skerry(t, args...); code == exitUsage {
				ran[line] = said
			}
		}
		if ran[line] != "" {
			t.Errorf("%s: %s: %s", a.place, a.command, ran[line])
		}
	}
	if t.Log(len(ran), "of", len(all), "commands ran"); len(ran) < 80 {
		t.Error("too few commands ran")
	}
}

// The advice of a report must reach the report's bucket, and change only what the report has covered.
func TestAdviceKeepsBucketAndScope(t *testing.T) {
	table := commands()
	scan, _ := cli.Find(table, []string{"check", "objects"})
	setup := scan.Setup
	scan.Setup = func(set *flag.FlagSet) cli.Action {
		setup(set)
		return func(context.Context, cli.Streams, []string) error {
			return errors.New("skerry check objects -repair; skerry rebuild; skerry doctor")
		}
	}
	err := cli.Dispatch(t.Context(), cli.Streams{Out: io.Discard, Err: io.Discard, Catalog: cli.Catalog(table)}, []cli.Command{*scan}, []string{
		"check", "objects", "-addr", "r:1", "-tenant", "a b", "-since", "-1h", "-config.file", "c.yaml", "-storage.prefix", "",
		"-storage.s3.insecure=false", "-storage.s3.secret-access-key", "hidden",
	})
	const bucket = " -config.file c.yaml -storage.prefix= -storage.s3.insecure=false -storage.s3.secret-access-key SECRET -addr r:1"
	want := "skerry check objects -repair" + bucket + " -since -1h -tenant 'a b'; skerry rebuild" + bucket + "; skerry doctor -addr r:1"
	if fmt.Sprint(err) != want {
		t.Errorf("got  %v\nwant %s", err, want)
	}
}

func (a advice) check(table []cli.Command, words []string) error {
	// The state machine may import nothing, and inserts only the ids of nodes.
	if a.name == "" && strings.Contains(a.command, "%") && !strings.Contains(a.place, "/statemachine/") {
		return errors.New("a text is inserted without quotes: use shell.Command")
	}
	command, args := cli.Find(table, words)
	if command == nil {
		return errors.New("there is no such command")
	}
	set := command.FlagSet()
	if set.Lookup("addr") != nil && !slices.ContainsFunc(args, regexp.MustCompile(`^-(addr|help|from|data-dir)$`).MatchString) {
		return errors.New("it lacks -addr")
	}
	values, err := flags.Parse(set, args)
	switch {
	case errors.Is(err, flag.ErrHelp):
		return nil
	case err != nil && a.name != "" && strings.Contains(err.Error(), "invalid value "+strconv.Quote(a.name)):
		return nil // The name has arrived whole at a flag that takes a number or a time.
	case err != nil:
		return err
	case command.Args == "" && len(values) > 0:
		return fmt.Errorf("it takes no arguments such as %q", values)
	case a.name == "" && slices.ContainsFunc(values, regexp.MustCompile(`^[a-z]+$`).MatchString):
		return fmt.Errorf("the sentence runs into the arguments %q", values)
	case a.name != "" && !slices.Contains(args, a.name):
		return fmt.Errorf("the name has changed: %q", args)
	}
	return nil
}

// The manual's drill runs a server without a bucket, which therefore cannot see the live cluster.
func TestDrillCannotCompleteItsRestore(t *testing.T) {
	t.Parallel()
	bucket, saved, drill := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "drill")
	live := startServe(t, t.TempDir(), "-groups", "1", "-storage.filesystem.dir", bucket).conn.Target()
	mustSkerry(t, "dlq", "take-over", "-addr", live)
	mustSkerry(t, "backup", "-to", saved, "-addr", live)
	mustSkerry(t, "restore", "-from", saved, "-data-dir", drill)
	copied := startServe(t, drill, "-storage.backend", "none").conn.Target()
	wantExit(t, 1, "still belongs to cluster", "rebuild", "-storage.filesystem.dir", bucket, "-addr", copied)
}

func TestCommandsSayWhatTheyNeed(t *testing.T) {
	given := shell.Given{"addr": "r:1", "config.file": "c.yaml"}
	for command, added := range map[string]string{
		"status": " -addr r:1", "status -addr x:2": "", "help status": "", "backup list P": "", "router": "",
		"serve": " -config.file c.yaml", "node -join n:1": " -config.file c.yaml",
		"backup -to P": " -addr r:1", "backup -to P -data-dir D": "", "recover 3": " -addr r:1", "recover -from P": "",
		"rebuild": " -config.file c.yaml -addr r:1", "check bucket": " -config.file c.yaml",
		"mirror finish": " -from HOST:PORT -to HOST:PORT -config.file c.yaml",
	} {
		want := "skerry " + command + added
		if got := shell.Complete("skerry "+command, given, cli.Catalog(commands())); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestDeletionsDropNoValue(t *testing.T) {
	for _, line := range []string{
		"tenants delete t -service a -service b -confirm t/b", "block remove ID -tenant a -tenant b", "block remove ID -shard 1 -shard 2",
		"check objects -tenant a -tenant b -delete-leftovers", "retention approve -period 1d -period 2d",
	} {
		if code, said := skerry(t, strings.Fields(line)...); code != exitUsage || !strings.Contains(said, "takes one value") {
			t.Errorf("%s: exit code %d: %s", line, code, said)
		}
	}
}
