package tidy

import (
	"fmt"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/internal/slowtest"
)

// findingsPage is the page that documents the findings of skerry doctor.
const findingsPage = "docs/troubleshooting.md"

var (
	// foundCode matches the code of a finding in the Go source that creates it.
	foundCode = regexp.MustCompile(`\bCode:\s*"([a-z]+(?:-[a-z]+)+)"|\b(?:info|warning|critical), "([a-z]+(?:-[a-z]+)+)"`)
	// explained matches the codes in the first column of the page's tables.
	explained     = regexp.MustCompile("(?m)^\\| (`[a-z-]+`(?:, `[a-z-]+`)*) \\|.*$")
	explainedCode = regexp.MustCompile("`([a-z]+(?:-[a-z]+)+)`")
)

// findingsExplained checks that the page documents exactly the findings that exist, and that only one package creates each
// finding.
func findingsExplained(tree fs.FS) ([]string, error) {
	var offences []string
	made := map[string]string{}
	err := files(tree, ".go", func(name string, content []byte) error {
		if isTest(name) || strings.HasSuffix(path.Dir(name), "test") { // test helpers create fake findings
			return nil
		}
		for _, match := range foundCode.FindAllSubmatch(content, -1) {
			code := string(match[1]) + string(match[2])
			if other := made[code]; other != "" && path.Dir(other) != path.Dir(name) {
				offences = append(offences, fmt.Sprintf("%s: %s: %s makes it, too: decide a finding in one package", name, code, other))
			}
			made[code] = name
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	page, err := fs.ReadFile(tree, findingsPage)
	if err != nil {
		return nil, err
	}
	_, findings, _ := strings.Cut(string(page), "\n## Findings of skerry doctor\n")
	for _, row := range explained.FindAllStringSubmatch(findings, -1) {
		for _, code := range explainedCode.FindAllStringSubmatch(row[1], -1) {
			if made[code[1]] == "" {
				offences = append(offences, fmt.Sprintf("%s: %s: nothing finds it, or a row above has it", findingsPage, code[1]))
			}
			delete(made, code[1])
		}
	}
	for _, code := range slices.Sorted(maps.Keys(made)) {
		offences = append(offences, fmt.Sprintf("%s: %s: not explained in %s", made[code], code, findingsPage))
	}
	return offences, nil
}

func TestFindingsExplained(t *testing.T) {
	slowtest.Skip(t)
	keeps(t, findingsExplained)
	breaks(t, findingsExplained, []string{
		"a/a.go", "package a\n\nvar x = F{Code: \"disk-full\"}\n\nfunc f() { find(warning, \"disk-low\", \"\"); find(info, \"disk-old\", \"\") }\n",
		"b/b.go", "package b\n\nvar x = F{Code: \"disk-full\"}\n",
		"btest/b.go", "package btest\n\nvar x = F{Code: \"disk-full\"}\n",
		"a/a_test.go", "package a\n\nvar y = F{Code: \"test-only\"}\n",
		findingsPage, "| `disk-old` | above the findings |\n\n## Findings of skerry doctor\n\n| `disk-full`, " +
			"`disk-gone` | see `disk-low` |\n| `disk-full` | again |\n",
	}, "a/a.go: disk-low", "a/a.go: disk-old", "b/b.go: disk-full: a/a.go makes it, too", findingsPage+": disk-full", findingsPage+": disk-gone")
}
