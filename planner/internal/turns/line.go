// Package turns lets tenants take turns; see "Tenants take turns" in planner/DESIGN.md.
package turns

import (
	"cmp"
	"slices"

	"github.com/skerrydb/skerry/planner"
)

// workMax limits the work that a line remembers for one tenant.
const workMax = 32

// Rows returns how many rows of one list a decision with the given slots may search, and how many turns it may try.
func Rows(slots int) int { return max(32, 4*slots) }

// Work points to a queue, a batch or a job that was due when a search saw it. It must be checked before it is used.
type Work struct {
	Tenant       string
	Shard, Level uint32
	// Name is that of a batch or a job. A queue has none, and has Blocks instead.
	Name   string
	Blocks int
	Since  planner.Time
}

// Line holds the tenants that wait for their turns. The zero value is an empty line.
type Line struct {
	order []place
	// work holds each tenant's work, lowest level first and then oldest first.
	work map[string][]Work
}

type place struct {
	tenant string
	since  planner.Time
}

// Add remembers work. A tenant that is not in the line yet goes to its end.
func (l *Line) Add(w Work, now planner.Time) {
	if l.work == nil {
		l.work = map[string][]Work{}
	}
	list := l.work[w.Tenant]
	if len(list) == 0 {
		l.order = append(l.order, place{w.Tenant, now})
	}
	list = slices.DeleteFunc(list, func(o Work) bool { return o.Shard == w.Shard && o.Level == w.Level && o.Name == w.Name })
	at, _ := slices.BinarySearchFunc(list, w, func(a, b Work) int {
		return cmp.Or(cmp.Compare(a.Level, b.Level), cmp.Compare(a.Since, b.Since), cmp.Compare(a.Shard, b.Shard))
	})
	list = slices.Insert(list, at, w)
	l.work[w.Tenant] = list[:min(len(list), workMax)]
}

// Next removes and returns the first tenant's first work. If the tenant has more, it goes to the end of the line.
func (l *Line) Next(now planner.Time) (Work, bool) {
	if len(l.order) == 0 {
		return Work{}, false
	}
	tenant := l.order[0].tenant
	l.order = l.order[1:]
	list := l.work[tenant]
	delete(l.work, tenant)
	if len(list) > 1 {
		l.work[tenant] = list[1:]
		l.order = append(l.order, place{tenant, now})
	}
	return list[0], true
}

// WaitingSince returns when the first tenant joined the line or had its last turn. It returns false if the line is empty.
func (l *Line) WaitingSince() (planner.Time, bool) {
	if len(l.order) == 0 {
		return 0, false
	}
	return l.order[0].since, true
}
