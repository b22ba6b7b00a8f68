package sim

import (
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/schedule"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// TestInvariantsCanFail breaks the planner in several ways, and checks that the matching invariant detects each. The invariants
// are:
//   - A block is never in two live jobs, and is never forgotten.
//   - Lower levels and older jobs go first.
//   - The number of jobs stays within its limit.
//   - Each token is higher than all earlier ones, and a job never has two owners.
//   - A tombstone is never handed out early, lost, or attached to two jobs.
//   - Work progresses while a healthy worker polls.
//   - A stale decision is never applied.
//   - No worker gets a job that spans a deletion or lacks a source. No other job is regrouped.
//   - A result is refused exactly if a source has expired, or if it has a tombstone.
//   - Jobs stay within the bounds on their size and memory.
//   - Tenants take turns.
func TestInvariantsCanFail(t *testing.T) {
	slowtest.Skip(t)
	for _, c := range []struct {
		name string
		// want is the start of the expected violation's message.
		want  string
		trust bool
		// poll is the broken planner, or nil for the real one.
		poll   Planner
		config func(*schedule.Config)
	}{
		{name: "each block in two jobs", want: "two jobs", trust: true, poll: after(func(d *schedule.Decision) {
			for _, job := range d.Create {
				job.Name, job.Tombstones = "again-"+job.Name, nil
				d.Create = append(d.Create, job)
			}
		})},
		{name: "blocks of failed jobs dropped", want: "forgotten", poll: after(func(d *schedule.Decision) {
			for i := range d.GiveUp {
				d.GiveUp[i].Return = nil
			}
		})},
		{name: "blocks of empty results dropped", want: "forgotten", poll: after(func(d *schedule.Decision) {
			for i := range d.Complete {
				d.Complete[i].Return = nil
			}
		})},
		{name: "highest level assigned first", want: "order: assigned", poll: through(func(t schedule.View) schedule.View { return upsideDown{t} })},
		{name: "level 0 created last", want: "order: a job of level", poll: through(func(t schedule.View) schedule.View { return noSegments{t} })},
		{name: "no limit of jobs", want: "queue unbounded", config: func(c *schedule.Config) { c.Compaction.JobsMax = 0 }},
		{name: "token counter forgotten", want: "token repeated", trust: true, poll: through(func(t schedule.View) schedule.View { return noToken{t} })},
		{name: "leases end early", want: "two holders: job", poll: through(func(t schedule.View) schedule.View { return hasty{t} })},
		{name: "anybody's report counts", want: "two holders: a report", poll: anybody},
		{name: "tombstones at once", want: "tombstone early", config: func(c *schedule.Config) { c.Compaction.TombstoneDelay = 0 }},
		{name: "tombstones of failed jobs dropped", want: "tombstone lost", poll: after(func(d *schedule.Decision) {
			for i := range d.GiveUp {
				d.GiveUp[i].Tombstones = nil
			}
		})},
		{name: "a tombstone on two jobs", want: "tombstone lost", trust: true, poll: after(func(d *schedule.Decision) {
			for i := range d.Create {
				d.Create[i].Tombstones = d.Create[0].Tombstones
			}
		})},
		{name: "nothing created", want: "no progress", poll: after(func(d *schedule.Decision) { d.Create = nil })},
		{name: "nothing assigned", want: "no progress", poll: after(func(d *schedule.Decision) { d.Assign = nil })},
		{name: "nothing given up", want: "no progress", poll: after(func(d *schedule.Decision) {
			d.GiveUp = slices.DeleteFunc(d.GiveUp, func(up schedule.GiveUp) bool { return up.Reason.Code != planner.Evicted })
		})},
		{name: "deletions unknown", want: "unfit job", poll: through(func(t schedule.View) schedule.View { return noCutoffs{t} })},
		{name: "removed sources assigned", want: "unfit job", poll: through(func(t schedule.View) schedule.View { return outdated{t, false, false} })},
		{name: "fit jobs regrouped", want: "needless: job", poll: through(func(t schedule.View) schedule.View { return outdated{t, false, true} })},
		{name: "expired sources replaced", want: "unsafe result", poll: through(func(t schedule.View) schedule.View { return outdated{t, true, false} })},
		{name: "safe results refused", want: "needless: the result", poll: through(func(t schedule.View) schedule.View { return outdated{t, true, true} })},
		{name: "tombstones of results unknown", want: "unsafe result", poll: through(func(t schedule.View) schedule.View { return noTombstones{t} })},
		{name: "regrouped jobs back off", want: "badly regrouped", poll: after(func(d *schedule.Decision) {
			for _, up := range d.GiveUp {
				for i := range up.Return {
					up.Return[i].NotBefore++
				}
			}
		})},
		{name: "datasets unknown", want: "too large", poll: through(func(t schedule.View) schedule.View { return noDatasets{t} })},
		{name: "no limit of bytes", want: "too large", poll: with(func(c *schedule.Config) { c.Compaction.BlockBytesMax = 0 })},
		{name: "turns forgotten after each poll", want: "no turn", poll: with(func(c *schedule.Config) {
			if c.Turns != nil {
				c.Turns = &schedule.Turns{}
			}
		})},
		{name: "stale decisions applied", want: "", trust: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			for s := uint64(1); s <= 300; s++ {
				o := options(s)
				o.Trust = c.trust
				if c.poll != nil {
					o.Poll = c.poll
				}
				if c.config != nil {
					c.config(&o.Config)
				}
				if err := Run(o); err != nil && strings.Contains(err.Error(), ": "+c.want) {
					return
				}
			}
			t.Errorf("nobody noticed: no %q", c.want)
		})
	}
}

// after returns a planner that passes each of its decisions through the given function.
func after(change func(*schedule.Decision)) Planner {
	return func(view schedule.View, config schedule.Config, now planner.Time, requests ...schedule.Request) (schedule.Decision, error) {
		d, err := schedule.Poll(view, config, now, requests...)
		change(&d)
		return d, err
	}
}

// through returns a planner that reads from a modified view.
func through(wrap func(schedule.View) schedule.View) Planner {
	return func(view schedule.View, config schedule.Config, now planner.Time, requests ...schedule.Request) (schedule.Decision, error) {
		return schedule.Poll(wrap(view), config, now, requests...)
	}
}

// with returns a planner that changes its settings, unknown to the checker.
func with(change func(*schedule.Config)) Planner {
	return func(view schedule.View, config schedule.Config, now planner.Time, requests ...schedule.Request) (schedule.Decision, error) {
		change(&config)
		return schedule.Poll(view, config, now, requests...)
	}
}

type noCutoffs struct{ schedule.View }

func (noCutoffs) CutoffsOf(string) ([]uint64, error) { return nil, nil }

// outdated gives a fixed answer, either about finished jobs or about waiting ones.
type outdated struct {
	schedule.View
	finished, answer bool
}

func (o outdated) Outdated(job string, sources []string, results []*metastorev1.BlockMeta) (bool, error) {
	if o.finished == (len(results) > 0) {
		return o.answer, nil
	}
	return o.View.Outdated(job, sources, results)
}

type noTombstones struct{ schedule.View }

func (noTombstones) Tombstoned(bool, []*metastorev1.BlockMeta) (bool, error) { return false, nil }

type noDatasets struct{ schedule.View }

func (n noDatasets) BlockDatasets(tenant string, shard uint32, id string, _ func(compaction.Dataset)) (uint64, error) {
	return n.BlockBytes(tenant, shard, id)
}

func anybody(view schedule.View, config schedule.Config, now planner.Time, requests ...schedule.Request) (schedule.Decision, error) {
	var forged schedule.Request
	request := requests[0]
	forged.Capacity = request.Capacity
	for _, update := range request.Updates {
		if job, found, _ := view.Job(update.Name); found {
			update.Token = job.Token
		}
		forged.Updates = append(forged.Updates, update)
	}
	return schedule.Poll(view, config, now, forged)
}

type upsideDown struct{ schedule.View }

func (u upsideDown) Jobs(level uint32, status schedule.Status, failuresMin uint32) iter.Seq2[schedule.Job, error] {
	return u.View.Jobs(2-level, status, failuresMin)
}

type noSegments struct{ schedule.View }

func (n noSegments) OldestKeys(level uint32) iter.Seq2[compaction.Key, error] {
	if level == 0 {
		return func(func(compaction.Key, error) bool) {}
	}
	return n.View.OldestKeys(level)
}

type noToken struct{ schedule.View }

func (noToken) LastToken() (uint64, error) { return 0, nil }

type hasty struct{ schedule.View }

func (h hasty) Jobs(level uint32, status schedule.Status, failuresMin uint32) iter.Seq2[schedule.Job, error] {
	return func(yield func(schedule.Job, error) bool) {
		for job, err := range h.View.Jobs(level, status, failuresMin) {
			if status == schedule.InProgress {
				job.LeaseExpiresAt = job.LeaseExpiresAt.Add(-10 * time.Second)
			}
			if !yield(job, err) {
				return
			}
		}
	}
}
