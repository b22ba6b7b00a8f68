package tidy

import (
	"fmt"
	"go/ast"
	"go/token"
	"io/fs"
	"path"
	"regexp"
	"strings"
	"testing"
)

const dragonboatPage = "shardgroup/dragonboat.md"

var (
	// A row of the table of packages starts with a link whose text is the package's folder.
	packageRow = regexp.MustCompile(`(?m)^\| \[([\w/]+)\]\(`)
	namedTest  = regexp.MustCompile("`(Test\\w+)`")
)

// dragonboatListed requires that the page lists exactly the packages that import dragonboat, and names only tests that exist.
func dragonboatListed(tree fs.FS) ([]string, error) {
	page, err := fs.ReadFile(tree, dragonboatPage)
	if err != nil {
		return nil, err
	}
	importers, tests := map[string]bool{}, map[string]bool{}
	err = goFiles(tree, func(name string, _ []byte, file *ast.File, _ *token.FileSet) error {
		if isTest(name) {
			for _, declaration := range file.Decls {
				if function, ok := declaration.(*ast.FuncDecl); ok {
					tests[function.Name.Name] = true
				}
			}
			return nil
		}
		for _, spec := range file.Imports {
			if isOrBelow(strings.Trim(spec.Path.Value, `"`), dragonboat) {
				importers[path.Dir(name)] = true
			}
		}
		return nil
	})
	var offences []string
	for _, row := range packageRow.FindAllStringSubmatch(string(page), -1) {
		if !importers[row[1]] {
			offences = append(offences, fmt.Sprintf("%s: %s does not import dragonboat: remove its row", dragonboatPage, row[1]))
		}
		delete(importers, row[1])
	}
	for folder := range importers {
		offences = append(offences, fmt.Sprintf("%s: imports dragonboat: do without it, or add a row to %s", folder, dragonboatPage))
	}
	for _, test := range namedTest.FindAllStringSubmatch(string(page), -1) {
		if !tests[test[1]] {
			offences = append(offences, fmt.Sprintf("%s: there is no %s: name the test that covers the workaround", dragonboatPage, test[1]))
		}
	}
	return offences, err
}

func TestDragonboatListed(t *testing.T) {
	keeps(t, dragonboatListed)
	imports := fmt.Sprintf("package a\n\nimport _ %q\n", dragonboat+"/raftpb")
	breaks(t, dragonboatListed, []string{
		dragonboatPage, "| [a](../a) | x |\n| [b](../b) | x |\n| It panics. | [a.go](../a/a.go) | `TestHere`, `TestGone` |\n",
		"a/a.go", imports,
		"a/deep/a.go", imports,
		"b/b_test.go", imports + "\nfunc TestHere() {}\n",
	}, "a/deep: imports dragonboat", dragonboatPage+": b does not import", dragonboatPage+": there is no TestGone")
}
