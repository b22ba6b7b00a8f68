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

	"github.com/google/go-cmp/cmp"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
)

// folderLayers orders the top-level folders, and commandLayers the groups of cmd/internal and the folder bench. Code
// may import only those with a lower number. Unlike borders, layers have no exceptions.
var (
	folderLayers = map[string]int{
		"proto": 1, "internal": 2, "storage": 3, "planner": 4, "statemachine": 4, "router": 5, "shardgroup": 5, "bench": 5,
		"cmd": 6, "deploy": 7,
	}
	commandLayers = map[string]int{
		"security": 1, "base": 2, "config": 3, "migrate": 3, "bootstrap": 3, "recovery": 4, "repair": 5,
		"cli": 5, "server": 5, "bench": 6, "commands": 7, "simcluster": 7,
	}
)

// layered checks the imports of all files whose names start with the prefix. The next folder names a file's layer.
func layered(prefix string, layers map[string]int) rule {
	layerOf := func(path string) string { return strings.Split(strings.TrimPrefix(path, prefix), "/")[0] }
	return func(tree fs.FS) (offences []string, err error) {
		err = goFiles(tree, func(name string, _ []byte, file *ast.File, _ *token.FileSet) error {
			if !strings.HasPrefix(name, prefix) || isTest(name) {
				return nil
			}
			for _, spec := range file.Imports {
				path, ours := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), module+"/")
				from, to := layerOf(name), layerOf(path)
				if ours && from != to && layers[to] >= layers[from] {
					offences = append(offences, fmt.Sprintf("%s: %s must not import %s", name, from, to))
				}
			}
			return nil
		})
		return offences, err
	}
}

func TestLayers(t *testing.T) {
	keeps(t, layered("", folderLayers))
	keeps(t, layered("cmd/internal/", commandLayers))
}

func TestLayersBreak(t *testing.T) {
	importing := func(paths ...string) string {
		source := "package a\n"
		for _, path := range paths {
			source += fmt.Sprintf("import _ %q\n", module+"/"+path)
		}
		return source
	}
	breaks(t, layered("", folderLayers), []string{
		"internal/deep/a.go", importing("storage/objects", "internal/retry", "proto/x"),
		"router/a.go", importing("shardgroup", "planner/offers"),
	}, "internal/deep/a.go: internal must not import storage", "router/a.go: router must not import shardgroup")
	breaks(t, layered("cmd/internal/", commandLayers), []string{
		"cmd/internal/server/a.go", importing("cmd/internal/cli/x", "bench/x", "cmd/internal/base/x"),
	}, "cmd/internal/server/a.go: server must not import bench", "cmd/internal/server/a.go: server must not import cli")
}

// An update of one module can bring in others. Whoever wants one of those in the binary adds it to the file.
func TestLinkedModules(t *testing.T) {
	slowtest.Skip(t)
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
