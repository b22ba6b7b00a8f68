package statemachine_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Recorded logs cannot cross every threshold, and nothing records one for a new constant. So this test lists all numeric
// constants of the state machine and of the packages whose limits it applies, and fails on any difference.
func TestConstantsArePinned(t *testing.T) {
	const file = "testdata/constants.txt"
	var found []string
	for _, root := range []string{".", "../proto/cluster", "../proto/metastore", "../proto/raftlog"} {
		err := filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || strings.HasSuffix(path, ".pb.go") {
				return err
			}
			parsed, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			if err == nil {
				found = append(found, constantsOf(filepath.Dir(path), parsed)...)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	slices.Sort(found)
	record(t, file, func() []byte { return []byte(strings.Join(found, "\n") + "\n") })
	content, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	pinned := strings.Split(strings.TrimSpace(string(content)), "\n")
	for _, line := range slices.Concat(found, pinned) {
		if slices.Contains(found, line) != slices.Contains(pinned, line) {
			t.Errorf("the code and %s disagree about %s", file, line)
		}
	}
	if t.Failed() {
		t.Log("If a command's result or rows depend on the constant, a change needs a new data format, and a new constant needs " +
			"a log in recorded_limits_test.go. If it only tunes a cache or a read, update the file.")
	}
}

func constantsOf(dir string, file *ast.File) (lines []string) {
	for node := range ast.Preorder(file) {
		declaration, ok := node.(*ast.GenDecl)
		if !ok || declaration.Tok != token.CONST {
			continue
		}
		var values []ast.Expr
		for position, spec := range declaration.Specs {
			spec := spec.(*ast.ValueSpec)
			if len(spec.Values) > 0 {
				values = spec.Values
			}
			for i, name := range spec.Names {
				value := strings.ReplaceAll(types.ExprString(values[i]), "iota", fmt.Sprint(position))
				if !strings.ContainsAny(value, "\"`") {
					lines = append(lines, fmt.Sprintf("%s: %s = %s", filepath.ToSlash(dir), name.Name, value))
				}
			}
		}
	}
	return lines
}
