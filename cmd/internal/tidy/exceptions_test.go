package tidy

import (
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const exceptionsFile, guaranteesPage = "cmd/internal/simcluster/exceptions.go", "docs/guarantees.md"

var (
	listedException = regexp.MustCompile(`(?m)^- (?:\*\*(.+?)\.?\*\*)?`)
	excuse          = regexp.MustCompile(`(?m)^func (?:\(.*?\) )?((?:may|abandon)[A-Z]\w*)`)
)

// exceptionsDocumented checks that the sections of the simulation's exceptions are the manual's exceptions, and that no
// function that is named like an exception stands outside of them.
func exceptionsDocumented(tree fs.FS) (offences []string, err error) {
	page, err := fs.ReadFile(tree, guaranteesPage)
	if err != nil {
		return nil, err
	}
	_, list, _ := strings.Cut(string(page), "## Exceptions\n")
	var listed, modelled []string
	for _, match := range listedException.FindAllStringSubmatch(list, -1) {
		listed = append(listed, match[1])
	}
	err = files(tree, ".go", func(name string, content []byte) error {
		if path.Dir(name) != path.Dir(exceptionsFile) || isTest(name) {
			return nil
		}
		if name != exceptionsFile {
			for _, match := range excuse.FindAllSubmatch(content, -1) {
				offences = append(offences, fmt.Sprintf("%s: %s is named like an exception: move it to exceptions.go", name, match[1]))
			}
			return nil
		}
		sections := strings.Split(string(content), "\n// # ")
		if strings.Contains(sections[0], "\nfunc ") {
			offences = append(offences, name+": a function stands before the first section")
		}
		for _, section := range sections[1:] {
			if title, body, _ := strings.Cut(section, "\n"); strings.Contains(body, "\nfunc ") {
				modelled = append(modelled, title)
			}
		}
		return nil
	})
	for _, title := range modelled {
		if !slices.Contains(listed, title) {
			offences = append(offences, fmt.Sprintf("%s: no exception in %s starts with %q in bold", exceptionsFile, guaranteesPage, title))
		}
	}
	for _, title := range listed {
		if !slices.Contains(modelled, title) {
			offences = append(offences, fmt.Sprintf("%s: %q has no section with a function in %s", guaranteesPage, title, exceptionsFile))
		}
	}
	return offences, err
}

func TestExceptionsAreDocumented(t *testing.T) {
	keeps(t, exceptionsDocumented)
	breaks(t, exceptionsDocumented, []string{
		guaranteesPage, "- **Other list.**\n## Exceptions\n\n- **Both.** Text\n  - more\n- **Empty** text\n- Plain\n",
		exceptionsFile, "package a\nfunc early() {}\n// # Both\n\nfunc mayA() {}\n// # Empty\n\n// # Secret\n\nfunc mayB() {}\n",
		"cmd/internal/simcluster/model.go", "package a\nfunc (m *model) mayHide() {}\nfunc maybe() {}\n",
	}, exceptionsFile+": a function stands", exceptionsFile+`: no exception in docs/guarantees.md starts with "Secret"`,
		"cmd/internal/simcluster/model.go: mayHide", guaranteesPage+`: "" has no`, guaranteesPage+`: "Empty" has no`)
}
