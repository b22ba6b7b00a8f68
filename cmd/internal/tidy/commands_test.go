package tidy

import (
	"fmt"
	"go/ast"
	"go/token"
	"io/fs"
	"slices"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
)

// commandsAreLeaves keeps commands from serving as libraries, and the command line out of the packages that do the commands' work.
func commandsAreLeaves(tree fs.FS) ([]string, error) {
	var offences []string
	err := goFiles(tree, func(name string, _ []byte, file *ast.File, _ *token.FileSet) error {
		if isTest(name) || !inFolder(name, "cmd/internal") {
			return nil
		}
		works := slices.ContainsFunc([]string{"bootstrap", "recovery", "repair", "migrate", "base/operation"},
			func(folder string) bool { return inFolder(name, "cmd/internal/"+folder) })
		for _, spec := range file.Imports {
			imported := strings.TrimPrefix(strings.Trim(spec.Path.Value, `"`), module+"/")
			switch {
			case isOrBelow(imported, "cmd/internal/commands"):
				offences = append(offences, fmt.Sprintf("%s: must not import %s: move the shared code out of the command", name, imported))
			case works && (imported == "flag" || isOrBelow(imported, "cmd/internal/cli") || imported == "cmd/internal/config"):
				offences = append(offences, fmt.Sprintf("%s: must not import %s: take options and callbacks from the caller", name, imported))
			}
		}
		return nil
	})
	return offences, err
}

func TestCommandsAreLeaves(t *testing.T) {
	slowtest.Skip(t)
	keeps(t, commandsAreLeaves)
	const in = "cmd/internal/"
	imports := func(path string) string { return fmt.Sprintf("package a\n\nimport _ %q\n", path) }
	command, output := imports(module+"/"+in+"commands/b"), imports(module+"/"+in+"cli/output")
	breaks(t, commandsAreLeaves, []string{
		"cmd/skerry/main.go", command,
		in + "commands/a/a.go", command,
		in + "commands/a/a_test.go", command,
		in + "commands/a/print.go", output,
		in + "migrate/a/a.go", imports("flag"),
		in + "recovery/a.go", output,
		in + "server/a/a.go", command,
	}, in+"commands/a/a.go: must not", in+"migrate/a/a.go: must not", in+"recovery/a.go: must not", in+"server/a/a.go: must not")
}
