package tidy

import (
	"fmt"
	"go/ast"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"
)

// layers orders the groups of cmd/internal, and the folder bench. A group may import only those with a lower number.
var layers = map[string]int{
	"security": 1, "base": 2, "config": 3, "migrate": 3, "recovery": 4, "cli": 5, "server": 5, "bench": 6, "commands": 7, "simcluster": 7,
}

func layered(tree fs.FS) (offences []string, err error) {
	groupOf := func(path string) string { return strings.Split(strings.TrimPrefix(path, "cmd/internal/"), "/")[0] }
	err = goFiles(tree, func(name string, _ []byte, file *ast.File, _ *token.FileSet) error {
		for _, spec := range file.Imports {
			path, ours := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), module+"/")
			from, to := groupOf(name), groupOf(path)
			if ours && inFolder(name, "cmd/internal") && !isTest(name) && from != to && layers[to] >= layers[from] {
				offences = append(offences, fmt.Sprintf("%s: %s must not import %s", name, from, to))
			}
		}
		return nil
	})
	return offences, err
}

func TestLayers(t *testing.T) {
	keeps(t, layered)
	source := fmt.Sprintf("package a; import (%q; %q; %q)", module+"/cmd/internal/cli/x", module+"/bench/x", module+"/cmd/internal/base/x")
	if offences, err := layered(fstest.MapFS{"cmd/internal/server/a.go": {Data: []byte(source)}}); len(offences) != 2 {
		t.Errorf("the rule finds %q, %v", offences, err)
	}
}

// An update of one module can bring in others. Whoever wants one of those in the binary adds it to the file.
func TestLinkedModules(t *testing.T) {
	list := exec.Command("go", "list", "-deps", "-f", "{{with .Module}}{{.Path}}{{end}}", module+"/cmd/skerry")
	list.Env = append(os.Environ(), "GOOS=linux", "GOARCH=amd64", "CGO_ENABLED=1")
	output, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	chosen, err := os.ReadFile("testdata/modules.txt")
	if err != nil {
		t.Fatal(err)
	}
	linked := slices.Compact(slices.Sorted(strings.FieldsSeq(string(output))))
	if difference := cmp.Diff(strings.Fields(string(chosen)), linked); difference != "" {
		t.Errorf("testdata/modules.txt differs from the binary's modules:\n%s", difference)
	}
}
