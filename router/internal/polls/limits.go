package polls

import (
	"cmp"
	"slices"

	"github.com/skerrydb/skerry/planner/offers"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// This file keeps other groups from filling a worker's slots in the poll that gives it a job that was lost before.
// See planner/schedule/company.go.

// worker describes the poll's worker to a group.
func (p *poll) worker() *nodev1.WorkerLoad {
	p.mu.Lock()
	defer p.mu.Unlock()
	return &nodev1.WorkerLoad{Address: p.address, JobsHeld: uint32(p.held()), Slots: uint32(p.slots)}
}

// held returns the number of the worker's jobs. The caller holds the lock.
func (p *poll) held() int { return max(0, p.running-p.freed) + len(p.jobs) }

// limit lowers the number of jobs that the worker may hold, unless jobsMax is 0.
func (p *poll) limit(jobsMax int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if jobsMax > 0 {
		p.jobsMax = min(cmp.Or(p.jobsMax, jobsMax), jobsMax)
	}
}

// allowed returns how many of the given free slots may be filled.
func (p *poll) allowed(slots int) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.jobsMax == 0 {
		return slots
	}
	return min(slots, max(0, p.jobsMax-p.held()))
}

// retries reports whether one of the offers may get jobs that were lost before, and that allow little company.
func (h *hints) retries(chosen []offers.Offer) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(chosen, func(o offers.Offer) bool { return h.groups[o.Group] != nil && h.groups[o.Group].retries })
}
