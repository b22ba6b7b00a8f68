// Package tidy enforces repository-wide rules as tests:
//
//	go test ./cmd/internal/tidy
//
// Each rule is a function that returns the violations in a file tree. It is applied to the repository, and also to small synthetic
// trees that violate it, to prove that the rule can fail. Lists of known exceptions may only shrink.
package tidy

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// rule returns one line for each violation, starting with the file name.
type rule func(fs.FS) ([]string, error)

// root returns the folder that contains go.mod.
func root(t *testing.T) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
		parent := filepath.Dir(dir)
		if parent == dir {
			t.Fatal("no go.mod above the working directory")
		}
		dir = parent
	}
}

// keeps checks that the repository follows a rule.
func keeps(t *testing.T, check rule) {
	t.Helper()
	offences, err := check(os.DirFS(root(t)))
	if err != nil {
		t.Fatal(err)
	}
	for _, offence := range offences {
		t.Error(offence)
	}
}

// breaks checks that a rule finds exactly the wanted violations in a synthetic tree. want holds a prefix of each line, in sorted
// order.
func breaks(t *testing.T, check rule, namesAndContents []string, want ...string) {
	t.Helper()
	got, err := check(tree(namesAndContents...))
	if err != nil {
		t.Fatal(err)
	}
	if len(got) != len(want) {
		t.Fatalf("found %q, want %q", got, want)
	}
	slices.Sort(got)
	for i := range want {
		if !strings.HasPrefix(got[i], want[i]) {
			t.Errorf("found %q, want %q", got[i], want[i])
		}
	}
}

// tree builds a file tree from alternating names and contents.
func tree(namesAndContents ...string) fs.FS {
	made := fstest.MapFS{}
	for i := 0; i+1 < len(namesAndContents); i += 2 {
		made[namesAndContents[i]] = &fstest.MapFile{Data: []byte(namesAndContents[i+1])}
	}
	return made
}

// files calls visit for each file with the suffix, in order. It skips the folders that the go command ignores, and the git-ignored
// data folder.
func files(tree fs.FS, suffix string, visit func(name string, content []byte) error) error {
	return fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			if name != "." && (strings.ContainsAny(entry.Name()[:1], "._") || entry.Name() == "testdata" || name == "data") {
				return fs.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(name, suffix) {
			return nil
		}
		content, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		return visit(name, content)
	})
}

// source is a Go file, and syntax is what the parser makes of it.
type (
	source struct{ name, content string }
	syntax struct {
		file      *ast.File
		positions *token.FileSet
	}
)

// parsed keeps the syntax trees, because most rules need those of the whole repository. The rules run one after the other.
var parsed = map[source]syntax{}

// goFiles calls visit with the syntax tree of each Go file.
func goFiles(tree fs.FS, visit func(name string, content []byte, file *ast.File, positions *token.FileSet) error) error {
	return files(tree, ".go", func(name string, content []byte) error {
		key := source{name, string(content)}
		s, known := parsed[key]
		if !known {
			s.positions = token.NewFileSet()
			var err error
			if s.file, err = parser.ParseFile(s.positions, name, content, parser.ParseComments); err != nil {
				return fmt.Errorf("parse: %w", err)
			}
			parsed[key] = s
		}
		return visit(name, content, s.file, s.positions)
	})
}

func isTest(name string) bool { return strings.HasSuffix(name, "_test.go") }

// inFolder reports whether a file is in a folder or one of its subfolders.
func inFolder(name, folder string) bool { return strings.HasPrefix(path.Dir(name)+"/", folder+"/") }
