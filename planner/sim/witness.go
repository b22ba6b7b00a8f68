package sim

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/schedule"
)

// witness checks the invariants. It keeps its own record of the added blocks and applied decisions, and compares the record with
// the tables. Its checks are written to be obviously correct rather than fast.
type witness struct {
	*fleet
	// waiting holds the blocks below the top level that were added and have not been compacted or removed, with their tenants.
	waiting map[string]string
	// made holds the creation time of each tombstone whose objects are not deleted yet.
	made map[string]planner.Time
	// grants holds the current lease of each job, by job name.
	grants map[string]holder
	// tokens holds the highest token that each job has ever had.
	tokens map[string]uint64
	token  uint64

	deletions           []deletion
	assigning, creating line
	// met counts how often each rule has acted.
	met map[string]int
}

type holder struct {
	token     uint64
	expiresAt planner.Time
}

func newWitness(f *fleet) *witness {
	return &witness{
		fleet: f, waiting: map[string]string{}, made: map[string]planner.Time{},
		grants: map[string]holder{}, tokens: map[string]uint64{}, met: map[string]int{},
	}
}

// meet counts a case of a rule, unless the case is empty.
func (w *witness) meet(rule, which string) {
	if which != "" {
		w.met[rule+which]++
	}
}

func (w *witness) rules(job compaction.Job) compaction.Level {
	return w.Config.Compaction.Levels[job.Level]
}

func (w *witness) added(id, tenant string, level uint32) {
	if int(level) < len(w.Config.Compaction.Levels) && !w.ofDeletedTenant(tenant, id) {
		w.waiting[id] = tenant
	}
}

// applied records and checks an applied decision. The second argument is the number of jobs that existed before the decision.
func (w *witness) applied(d schedule.Decision, jobs int) error {
	for _, grant := range d.Renew {
		if held := w.grants[grant.Was.Name]; held.token != grant.Token {
			return fmt.Errorf("two holders: job %s is renewed for token %d, but its owner has token %d", grant.Was.Name, grant.Token, held.token)
		}
		w.grants[grant.Was.Name] = holder{grant.Token, grant.ExpiresAt}
	}
	for _, c := range d.Complete {
		delete(w.grants, c.Was.Name)
		for _, id := range slices.Concat(c.Sources, c.Missing) {
			delete(w.waiting, id)
		}
		for _, block := range c.NewBlocks {
			w.added(block.GetId(), block.TenantName(), block.GetCompactionLevel())
		}
		for _, name := range c.Tombstones {
			delete(w.made, name)
		}
		if len(c.Sources) > 0 {
			w.made[c.Was.Name] = w.tables.Now
		}
	}
	for _, failure := range d.Fail {
		delete(w.grants, failure.Was.Name)
	}
	for _, up := range d.GiveUp {
		refused := up.Reason.Code == planner.BadResult || resultRefused(d, up)
		if held, found := w.grants[up.Was.Name]; found && held.expiresAt >= d.Now && !refused {
			return fmt.Errorf("two holders: job %s is given up, although it is leased until %v", up.Was.Name, held.expiresAt)
		}
		delete(w.grants, up.Was.Name)
	}
	for _, grant := range d.Assign {
		if err := w.assigned(d.Now, grant); err != nil {
			return err
		}
	}
	for _, job := range d.Create {
		for _, name := range job.Tombstones {
			if age := d.Now.Sub(w.made[name]); age <= Delay {
				return fmt.Errorf("tombstone early: %s is handed to a worker only %v after it was created", name, age)
			}
		}
	}
	if limit := JobsMax; len(w.tables.jobs) > max(limit, jobs) {
		return fmt.Errorf("queue unbounded: %d jobs, at most %d", len(w.tables.jobs), limit)
	}
	return nil
}

func (w *witness) assigned(now planner.Time, grant schedule.Grant) error {
	name := grant.Was.Name
	if held, found := w.grants[name]; found && held.expiresAt >= now {
		return fmt.Errorf("two holders: job %s is assigned at %v, although it is leased until %v", name, now, held.expiresAt)
	}
	if grant.Token <= w.tokens[name] || grant.Token <= w.token {
		return fmt.Errorf("token repeated: job %s gets token %d; its previous token was %d, and the last token issued was %d",
			name, grant.Token, w.tokens[name], w.token)
	}
	w.tokens[name], w.token = grant.Token, grant.Token
	w.grants[name] = holder{grant.Token, grant.ExpiresAt}
	return nil
}

// state compares the tables with the checker's own record.
func (w *witness) state() error {
	inJobs, elsewhere := map[string]int{}, map[string]int{}
	tombstones := map[string]int{}
	for _, job := range w.tables.jobs {
		for _, id := range job.plan.Sources {
			inJobs[id]++
		}
		for _, name := range job.plan.Tombstones {
			tombstones[name]++
		}
	}
	for _, queue := range w.tables.queues {
		for _, place := range queue.places.rows {
			elsewhere[place.ID]++
		}
	}
	for level := range w.tables.returned {
		for _, batch := range w.tables.returned[level].rows {
			for _, id := range batch.Blocks {
				elsewhere[id]++
			}
		}
	}
	for _, free := range w.tables.free.rows {
		tombstones[free.Name]++
	}
	for _, id := range slices.Sorted(maps.Keys(inJobs)) {
		if inJobs[id] > 1 {
			return fmt.Errorf("two jobs: block %s is in %d jobs", id, inJobs[id])
		}
		if elsewhere[id] > 0 {
			return fmt.Errorf("two jobs: block %s is in a job, and is also waiting for another job", id)
		}
	}
	for id := range w.waiting {
		if inJobs[id]+elsewhere[id] != 1 {
			return fmt.Errorf("forgotten: block %s is in %d jobs and in %d queues or batches, but should be in exactly one", id, inJobs[id], elsewhere[id])
		}
	}
	for name := range w.made {
		if tombstones[name] != 1 {
			return fmt.Errorf("tombstone lost: %s exists %d times, but should exist once", name, tombstones[name])
		}
	}
	return nil
}

// resultRefused reports whether a job is regrouped because of its worker's report.
func resultRefused(d schedule.Decision, up schedule.GiveUp) bool {
	return slices.Contains(d.Reports, schedule.Report{Name: up.Was.Name, Reason: planner.Reason{Code: planner.Regrouped}})
}

// decision checks a decision against the state that it was based on.
func (w *witness) decision(d schedule.Decision, request schedule.Request) error {
	// regrouped holds the jobs that were removed instead of being assigned. Each takes a slot.
	reported, regrouped := refs(schedule.Decision{Renew: d.Renew, Complete: d.Complete, Fail: d.Fail}), map[string]bool{}
	for _, up := range d.GiveUp {
		if resultRefused(d, up) {
			reported = append(reported, up.Was)
		} else if up.Reason.Code == planner.Regrouped {
			regrouped[up.Was.Name] = true
		}
	}
	left := w.due(d)
	return cmp.Or(
		w.fenced(reported, request), w.priorities(d, regrouped), w.creations(d, left),
		w.fitJobs(d, regrouped), w.safeResults(d, request), w.sizes(d), w.turns(d, regrouped, left),
	)
}

// fenced checks that only reports from a job's current owner are accepted.
func (w *witness) fenced(reported []schedule.Ref, request schedule.Request) error {
	for _, ref := range reported {
		state := w.tables.jobs[ref.Name].state
		owned := slices.ContainsFunc(request.Updates, func(update schedule.Update) bool {
			return update.Name == ref.Name && update.Token == state.Token
		})
		if !owned || state.Status != schedule.InProgress {
			return fmt.Errorf("two holders: a report about job %s was accepted from a worker that does not own it", ref.Name)
		}
	}
	return nil
}

// priorities checks that the decision assigns the highest-priority jobs among all assignable ones.
func (w *witness) priorities(d schedule.Decision, regrouped map[string]bool) error {
	changed := map[string]bool{}
	for _, ref := range refs(schedule.Decision{Renew: d.Renew, Complete: d.Complete, Fail: d.Fail, GiveUp: d.GiveUp}) {
		changed[ref.Name] = true
	}
	var could []schedule.Job
	for _, job := range w.tables.jobs {
		state := job.state
		idle := state.Status == schedule.Unassigned || state.LeaseExpiresAt < d.Now
		if idle && !changed[state.Name] && state.Failures < w.Config.FailuresMax {
			could = append(could, state)
		}
	}
	for _, grant := range d.Assign {
		if !slices.ContainsFunc(could, func(job schedule.Job) bool { return job.Name == grant.Was.Name }) {
			return fmt.Errorf("two holders: job %s was assigned, although it was not available for assignment", grant.Was.Name)
		}
	}
	// With turns, the unassigned jobs above level 0 come last, and witness.turns checks their order.
	inLine := func(job schedule.Job) int {
		if w.Config.Turns != nil && job.Level > 0 && job.Status == schedule.Unassigned {
			return 1
		}
		return 0
	}
	slices.SortFunc(could, func(a, b schedule.Job) int { return cmp.Or(inLine(a)-inLine(b), compareJobs(a, b)) })
	could = could[:min(len(could), max(0, d.Slots-len(regrouped)))]
	if len(could) != len(d.Assign) {
		return fmt.Errorf("no progress: only %d jobs were assigned, although %d could have been", len(d.Assign), len(could))
	}
	for i, job := range could {
		if got := w.tables.jobs[d.Assign[i].Was.Name].state; got.Name != job.Name && inLine(got)+inLine(job) < 2 {
			return fmt.Errorf("order: assigned %s before %s", got.Name, job.Name)
		}
	}
	return nil
}

// creations checks that lower levels go first, and that a decision fills its slots. left is the due work without a job.
func (w *witness) creations(d schedule.Decision, left []work) error {
	if len(left) == 0 {
		return nil
	}
	lowest := left[0]
	inTurns := w.Config.Turns != nil && lowest.level > 0
	for _, job := range d.Create {
		if len(job.Sources) > 0 && job.Level > lowest.level && !inTurns {
			return fmt.Errorf("order: a job of level %d is created, but %+v is due", job.Level, lowest)
		}
	}
	want := min(d.Slots, JobsMax-len(w.tables.jobs))
	for _, grant := range d.Assign {
		if inTurns && grant.Was.Level > 0 && grant.Reason.Code == planner.AssignedAgain {
			want-- // It may have left a created job waiting.
		}
	}
	evicted := slices.ContainsFunc(d.GiveUp, func(up schedule.GiveUp) bool { return up.Reason.Code == planner.Evicted })
	if len(d.Create) < want && !evicted {
		return fmt.Errorf("no progress: only %d jobs were created for %d free slots, although %+v is due", len(d.Create), d.Slots, lowest)
	}
	return nil
}

// due lists the due work that a decision leaves without a job, lowest level first.
func (w *witness) due(d schedule.Decision) (all []work) {
	taken := map[string]bool{}
	for _, job := range d.Create {
		for _, id := range job.Sources {
			taken[id] = true
		}
	}
	for id, queue := range w.tables.queues {
		rules := w.Config.Compaction.Levels[id.level]
		if id.level == 0 && w.Config.Compaction.Awaited != nil {
			rules.BlocksMax = max(rules.BlocksMax, w.awaited[id.shard])
		}
		left := queue.places.rows
		if len(taken) > 0 {
			left = slices.DeleteFunc(slices.Clone(left), func(place compaction.Place) bool { return taken[place.ID] })
		}
		if len(left) >= rules.BlocksMax || len(left) > 0 && left[0].At.Add(rules.AgeMax) < d.Now {
			all = append(all, work{queueID: id})
		}
	}
	for level := range w.tables.returned {
		for _, batch := range w.tables.returned[level].rows {
			if batch.NotBefore <= d.Now && !taken[batch.Blocks[0]] {
				all = append(all, work{queueID{batch.Level, batch.Tenant, batch.Shard}, batch.Name()})
			}
		}
	}
	slices.SortFunc(all, func(a, b work) int {
		return cmp.Or(cmp.Compare(a.level, b.level), cmp.Compare(a.tenant, b.tenant), cmp.Compare(a.shard, b.shard), cmp.Compare(a.name, b.name))
	})
	return slices.DeleteFunc(all, func(one work) bool { return one.level == 0 && w.tables.Full[one.shard] })
}

// idle reports whether all work is done.
func (w *witness) idle() bool { return len(w.waiting)+len(w.made) == 0 && len(w.tables.jobs) == 0 }

func (w *witness) left() string {
	return fmt.Sprintf("%d blocks wait, %d jobs, %d tombstones", len(w.waiting), len(w.tables.jobs), len(w.made))
}
