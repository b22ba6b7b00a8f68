// Package findingcode declares each finding of skerry doctor once: its code, its rank, its role in the headline, and
// its alerts. The alerts' selectors and the runbooks' lists are generated from the table in table.go.
//
// A new finding needs a row there, a row in docs/troubleshooting.md, and a run of go generate ./deploy/monitoring.
// Released codes never change.
package findingcode

import "slices"

// Role says how the headline treats a finding.
type Role int

const (
	// Other is the role of most findings.
	Other Role = iota
	// MissingData means that queries may lack profiles without an error. That outranks slowness and lost redundancy.
	MissingData
	// StopsDuty puts a finding before the others of its severity, so that an old warning cannot hide it.
	StopsDuty
	// Symptom is for what nodes cause by being down. The headline names those nodes instead.
	Symptom
	// Follower is for a finding that mostly has another one as its cause.
	Follower
)

// Finding is a row of the table.
type Finding struct {
	Code   string
	Role   Role
	Alerts []Alert
}

// Alert says how Prometheus learns of a finding.
type Alert struct {
	Name string
	// Case is empty if the alert selects the code in skerry_cluster_findings, which has only the findings of the
	// directory's leader. Otherwise the alert has a condition of its own, and Case names the test case of that.
	Case string
	// NoneBecause is set instead of Name if no alert fires.
	NoneBecause string
}

// All lists the findings in the order of the table.
var All []Finding

// add appends a row. Go initializes the table's variables in the order of their declaration.
func add(code string, role Role, alerts ...Alert) string {
	All = append(All, Finding{code, role, alerts})
	return code
}

func in(alert string) Alert            { return Alert{Name: alert} }
func via(alert, testCase string) Alert { return Alert{Name: alert, Case: testCase} }
func none(reason string) Alert         { return Alert{NoneBecause: reason} }

func index(code string) int {
	return slices.IndexFunc(All, func(f Finding) bool { return f.Code == code })
}

// RoleOf returns Other for a code of a later release.
func RoleOf(code string) Role {
	if at := index(code); at >= 0 {
		return All[at].Role
	}
	return Other
}

// Rank orders the findings of one severity. The lowest rank is shown first.
func Rank(code string) int {
	switch RoleOf(code) {
	case MissingData, StopsDuty:
		return index(code)
	case Symptom, Follower:
		return len(All) + 1
	}
	return len(All)
}
