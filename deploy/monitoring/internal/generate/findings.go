package main

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/skerrydb/skerry/internal/findingcode"
)

// findingsOf returns the codes of all findings that raise an alert, and of those that the alert selects by their code.
func findingsOf(alert string) (all, selected []string) {
	for _, f := range findingcode.All {
		for _, a := range f.Alerts {
			if a.Name != alert {
				continue
			}
			all = append(all, f.Code)
			if a.Case == "" {
				selected = append(selected, f.Code)
			}
		}
	}
	return all, selected
}

// selectFindings replaces $codes in an alert's expression.
func selectFindings(alert, expr string) (string, error) {
	_, selected := findingsOf(alert)
	if strings.Contains(expr, "$codes") != (len(selected) > 0) {
		return "", fmt.Errorf("%s must use $codes exactly if it selects findings, and it selects %q", alert, selected)
	}
	return strings.ReplaceAll(expr, "$codes", fmt.Sprintf("code=~%q", strings.Join(selected, "|"))), nil
}

const (
	sectionStart = "\n### "
	// withoutAlert starts the last section of the runbooks.
	withoutAlert = "\n## Findings without an alert\n"
	lineWidth    = 120
)

// lastItems matches the item Fix of a runbook, and the list of findings after it.
var lastItems = regexp.MustCompile(`(?m)(^- \*\*Fix:\*\*.*\n(?:  .*\n)*)(?:- \*\*Findings:\*\*.*\n(?:  .*\n)*)?`)

// listFindings rewrites the lists of findings in the runbooks.
func listFindings(page string) string {
	page, _, _ = strings.Cut(page, withoutAlert)
	sections := strings.Split(page, sectionStart)
	for i, section := range sections {
		alert, _, _ := strings.Cut(section, "\n")
		codes, _ := findingsOf(alert)
		sections[i] = lastItems.ReplaceAllString(section, "${1}"+findingsItem(codes))
	}
	page = strings.Join(sections, sectionStart) + withoutAlert + "\n"
	for _, f := range findingcode.All {
		if reason := f.Alerts[0].NoneBecause; reason != "" {
			page += fmt.Sprintf("- `%s`: %s.\n", f.Code, reason)
		}
	}
	return page
}

func findingsItem(codes []string) string {
	if len(codes) == 0 {
		return ""
	}
	lines := []string{"- **Findings:**"}
	for _, code := range codes {
		word := " `" + code + "`,"
		if len(lines[len(lines)-1]+word) > lineWidth {
			lines = append(lines, " ")
		}
		lines[len(lines)-1] += word
	}
	return strings.TrimSuffix(strings.Join(lines, "\n"), ",") + "\n"
}
