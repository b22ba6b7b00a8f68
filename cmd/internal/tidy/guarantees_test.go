package tidy

import (
	"fmt"
	"io/fs"
	"regexp"
	"testing"
)

var (
	listItem     = regexp.MustCompile(`(?m)^(?:-|\d+\.) .*(?:\n +.*)*`)
	declaredTest = regexp.MustCompile(`(?m)^func (Test\w+)\(`)
)

// guaranteesTested checks that each guarantee and exception names a test, and that all named tests exist.
func guaranteesTested(tree fs.FS) (offences []string, err error) {
	page, err := fs.ReadFile(tree, guaranteesPage)
	if err != nil {
		return nil, err
	}
	declared := map[string]bool{}
	err = files(tree, "_test.go", func(_ string, content []byte) error {
		for _, match := range declaredTest.FindAllSubmatch(content, -1) {
			declared[string(match[1])] = true
		}
		return nil
	})
	for _, item := range listItem.FindAll(page, -1) {
		if !namedTest.Match(item) {
			offences = append(offences, fmt.Sprintf("%s: %.40q names no test", guaranteesPage, item))
		}
	}
	for _, match := range namedTest.FindAllSubmatch(page, -1) {
		if !declared[string(match[1])] {
			offences = append(offences, fmt.Sprintf("%s: %s does not exist", guaranteesPage, match[1]))
		}
	}
	return offences, err
}

func TestGuaranteesNameTheirTests(t *testing.T) {
	keeps(t, guaranteesTested)
	breaks(t, guaranteesTested, []string{
		guaranteesPage, "1. Bare.\n2. Wrapped\n   (`TestA`).\n\n- Renamed (`TestB`).\n",
		"a/a_test.go", "package a\n\nfunc TestA(t *testing.T) {}\n",
	}, guaranteesPage+`: "1. Bare." names no`, guaranteesPage+": TestB does not")
}
