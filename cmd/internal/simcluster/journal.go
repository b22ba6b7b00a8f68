package simcluster

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"
)

// accountOperations limits the operators' events that Violation.Account shows.
const accountOperations = 24

// Violation is a broken rule.
type Violation struct {
	Rule   Rule
	Detail string
	// Account lists what happened to the objects in question, and the last operations that touched their tenant.
	Account string
}

func (v *Violation) Error() string {
	return fmt.Sprintf("violation of %q: %s\n%s", v.Rule, v.Detail, v.Account)
}

type event struct {
	at   time.Duration
	text string
	// tenants holds the tenants that an operation's event concerns. It is 0 for other events.
	tenants tenantSet
}

// tenantSet has one bit for each tenant, at the position tenant.lane.
type tenantSet uint8

const allTenants tenantSet = 1<<tenantCount - 1

// journal writes the history of a run, and keeps only its first violation, because later ones mostly follow from the first.
type journal struct {
	start time.Time
	// stop ends the run.
	stop func()

	mu         sync.Mutex
	history    io.Writer
	operations []event
	violation  *Violation
}

func (j *journal) offset(t time.Time) int64 { return int64(t.Sub(j.start)) }

func (j *journal) line(e event) string {
	return j.start.Add(e.at).UTC().Format("02T15:04:05.000 ") + e.text + "\n"
}

func (j *journal) log(format string, args ...any) event { return j.logFor(0, format, args...) }

// logFor writes an event to the history, and keeps it for the report of any violation that concerns one of the given tenants.
func (j *journal) logFor(tenants tenantSet, format string, args ...any) event {
	e := event{time.Since(j.start), strings.TrimSpace(fmt.Sprintf(format, args...)), tenants}
	j.mu.Lock()
	defer j.mu.Unlock()
	fmt.Fprint(j.history, j.line(e))
	if tenants != 0 {
		j.operations = append(j.operations, e)
	}
	return e
}

// violate records a violation and ends the run. The tenant may be nil. If objects are given, the caller holds the model's lock.
func (j *journal) violate(rule Rule, detail string, t *tenant, objects ...*object) {
	last := j.log("VIOLATION: %s: %s", rule, detail)
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.violation != nil {
		return
	}
	events := slices.DeleteFunc(slices.Clone(j.operations), func(e event) bool { return t != nil && e.tenants&(1<<t.lane) == 0 })
	events = events[max(0, len(events)-accountOperations):]
	for _, o := range objects {
		events = append(events, o.events...)
	}
	slices.SortStableFunc(events, func(a, b event) int { return cmp.Compare(a.at, b.at) })
	j.violation = &Violation{Rule: rule, Detail: detail}
	for _, e := range append(events, event{at: last.at, text: "the violation is seen: " + detail}) {
		j.violation.Account += j.line(e)
	}
	j.stop()
}
