package simcluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/cmd/internal/recovery/recoverytest"
	"github.com/skerrydb/skerry/shardgroup/backup"
)

const (
	// operationTimeout is how long an operator repeats a command that must succeed. Faults are much shorter.
	operationTimeout = 15 * time.Minute
	operatorsMax     = 3
)

// subject is a part of the cluster that only one operation may change at a time.
type subject int

const (
	nothing subject = iota
	// Only one operation at a time changes machines, because two losses at once could destroy every replica.
	machines
	// The same goes for the pause of compaction and for retention periods, because the model could not predict the outcome of concurrent changes.
	thePause
	periods
)

// kind is an operation that the manual describes. Its function returns errStuck if a command that must succeed did not, which is a
// violation. Any other error means that the cluster refused the operation, which is allowed.
type kind struct {
	name    string
	changes subject
	run     func(*operation, context.Context) error
	// replacesIndex is set for restores and recoveries.
	replacesIndex bool
	// besideMirror is set if the operation may overlap a switch of metastores. Others need compaction or the bucket, which a mirror takes from Skerry.
	besideMirror bool
}

var kinds = []kind{
	{name: "move", run: (*operation).move, besideMirror: true},
	{name: "groups", run: (*operation).changeGroups, besideMirror: true},
	{name: "rebalance", run: (*operation).rebalance, besideMirror: true},
	{name: "isolate", run: (*operation).placeTenant, besideMirror: true},
	{name: "finalize", run: (*operation).finalize, besideMirror: true},
	{name: "join", run: (*operation).join, changes: machines},
	{name: "leave", run: (*operation).leave, changes: machines},
	{name: "pause", run: (*operation).pause, changes: thePause},
	{name: "retention", run: (*operation).expire, changes: periods},
	{name: "size-limit", run: (*operation).limitSize, changes: periods},
	{name: "undo", run: (*operation).undo, changes: periods},
	{name: "delete-tenant", run: (*operation).deleteTenant, besideMirror: true},
	{name: "delete-service", run: (*operation).deleteService},
	{name: "delete-window", run: (*operation).deleteWindow},
	{name: "dead-letters", run: (*operation).deadLetters, besideMirror: true},
	{name: "strand", run: (*operation).strand},
	{name: "stall", run: (*operation).stall},
	{name: "rebuild", run: (*operation).rebuild},
	{name: "repair", run: (*operation).repair},
	{name: "leftovers", run: (*operation).deleteLeftovers},
	{name: "follow-advice", run: (*operation).followAdvice},
	{name: "remove-block", run: (*operation).removeBlock},
	{name: "backup", run: (*operation).backUp},
	{name: "restore-copy", run: (*operation).restoreCopy},
	{name: "drill", run: (*operation).drill, changes: machines},
	{name: "restore", run: (*operation).restoreAndRebuild, changes: machines, replacesIndex: true},
	{name: "take-over", run: (*operation).restoreAndTakeOver, changes: machines, replacesIndex: true},
	{name: "recover-group", run: (*operation).recoverGroups, changes: machines, replacesIndex: true},
	{name: "recover-cluster", run: (*operation).recoverCluster, changes: machines, replacesIndex: true},
	{name: "roll-back", run: (*operation).rollBackDisks, changes: machines, replacesIndex: true},
	{name: "clone", run: (*operation).cloneDisks, changes: machines},
	{name: "full-bucket", run: (*operation).fillBucket, changes: machines},
	{name: "old-nodes", run: (*operation).returnOldNodes, changes: machines},
	{name: "owner-record", run: (*operation).loseOwnerRecord, changes: machines},
	{name: switchName, run: (*operation).switchTwice, changes: machines, replacesIndex: true},
}

// Operations returns the names of all operations.
func Operations() (names []string) {
	for _, k := range kinds {
		names = append(names, k.name)
	}
	return names
}

// operators holds the state that operations share. The model's lock guards backups and pausing. Only operations that change machines use former.
type operators struct {
	started []*operation
	backups []backup.Backup
	// pausing is when the running pause operation started, or zero if none runs.
	pausing time.Time
	former  *remains
	// lastRestored is the backup of the last complete restore, to which the refusal of a skipped backup points.
	// It is nil after the rebuild of a new cluster.
	lastRestored *backup.Backup
}

// operation is one run of a kind of operation.
type operation struct {
	*simulation
	kind
	number  int
	random  *rand.Rand
	focus   Focus
	tenant  *tenant
	touched tenantSet
	// These are the flags that the operator has added after a report; see consider.
	dropAbsent bool
	decisions  recovery.Decisions
	// addedOverlaps is set once the operator has given -overlapping add.
	addedOverlaps bool
	// restoresPartial is set if the operation restores one of model.partialBackups.
	restoresPartial bool
	// interrupts means that the operator does not repeat a failed deletion.
	interrupts bool
	// released is set once the operator has made objects readable that a report had named.
	released bool

	began, ended time.Time
	succeeded    bool
	// refusal names a refused object and its reason. A violation shows it, because the run's files may not be kept.
	refusal string
}

// followSteps starts the planned operations until the context ends, and then waits until they have ended.
func (s *simulation) followSteps(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	free, previous := make(chan struct{}, operatorsMax), func() {}
	last := map[subject]func(){}
	var apart sync.WaitGroup // This counts the running operations without besideMirror, including a switch itself.
	switching := false
	for number, step := range s.plan.Steps {
		k := kinds[slices.Index(Operations(), step.Operation)]
		if s.skips(k) {
			continue
		}
		if !step.Overlaps {
			previous()
		}
		if awaitTurn := last[k.changes]; awaitTurn != nil && k.changes != nothing {
			awaitTurn()
		}
		if !k.besideMirror && (switching || k.name == switchName) {
			apart.Wait()
			switching = k.name == switchName
		}
		free <- struct{}{}
		if !sleep(ctx, step.Pause) {
			return
		}
		o := &operation{
			simulation: s, kind: k, number: number, random: rand.New(rand.NewPCG(step.Choices, 0)),
			focus: step.Focus, tenant: s.model.tenants[step.Focus.Tenant], touched: allTenants, began: time.Now(),
		}
		s.started = append(s.started, o)
		done := make(chan struct{})
		previous = func() { <-done }
		last[k.changes] = previous
		if !k.besideMirror {
			apart.Go(previous)
		}
		running.Go(func() {
			defer close(done)
			o.carryOut()
			<-free
		})
	}
}

// skips reports whether an operation must be left out at this time. A run of more than a day starts with retention, to test the
// deletion of expired objects a day later. An early restore or undo would drop the tombstones before then.
func (s *simulation) skips(k kind) bool {
	elapsed := time.Since(s.model.start)
	return s.plan.Length > retentionCycle && (k.replacesIndex && elapsed < retentionCycle || k.name == "undo" && elapsed < 2*time.Hour)
}

func (o *operation) carryOut() {
	o.say("starts")
	err := o.kind.run(o, o.life)
	o.ended, o.succeeded = time.Now(), err == nil
	if o.addedOverlaps {
		o.model.locked(func() { o.model.overlapAdds = activity{o.model.overlapAdds.running - 1, o.ended} })
	}
	switch {
	case errors.Is(err, errStuck):
		o.model.violate(RuleCommand, fmt.Sprintf("%s: %v", o.name, err), nil)
	case err != nil:
		o.say("fails: %.300s", err)
	default:
		o.say("has succeeded")
	}
	o.judgeRemovals(o.life)
}

func (o *operation) say(format string, args ...any) {
	o.model.logFor(o.touched, "#%d %s %s", o.number, o.name, fmt.Sprintf(format, args...))
}

// repeat runs a command against the live cluster until it succeeds, as the manual tells operators to do.
func (o *operation) repeat(ctx context.Context, command func(*cluster) error) error {
	logged := ""
	return await(ctx, operationTimeout, func() error {
		err := command(o.live.Load())
		if err != nil && err.Error() != logged {
			logged = err.Error()
			o.model.log("#%d repeats after: %v", o.number, err)
		}
		return err
	})
}

// commands returns a recovery.Client that runs commands against a cluster.
func (o *operation) commands(c *cluster) *recovery.Client {
	log := recoverytest.Log(func(text string) { o.model.log("#%d prints: %s", o.number, text) })
	return &recovery.Client{Dial: o.dialWithRoles, Addr: c.router.address, Timeout: commandTimeout, Actor: o.name, Places: o.places, Progress: progress{log, o}}
}

// progress writes all that a command reports to the history.
type progress struct {
	recoverytest.Log
	operation *operation
}

func (p progress) CaughtUp(report *recovery.ScanReport) error {
	p.operation.record(report)
	return nil
}

// record adds a scan's findings to the history of their objects. The report may be nil.
func (o *operation) record(report *recovery.ScanReport) {
	if report == nil {
		return
	}
	for _, f := range report.Findings {
		o.model.touch(f.Object, fmt.Sprintf("is %q for #%d %.250s", f.Verdict, o.number, f.Detail), func(found *object) {
			if slices.Contains([]rebuild.Verdict{rebuild.Compacted, rebuild.Unfinished, rebuild.Repeated}, f.Verdict) {
				o.model.abandonIfExpired(found)
			}
		})
	}
	o.consider(report)
}

// groupErrors returns the errors that a response lists for single groups.
func groupErrors[Group interface{ GetError() string }](groups []Group) (err error) {
	for _, g := range groups {
		if g.GetError() != "" {
			err = errors.Join(err, errors.New(g.GetError()))
		}
	}
	return err
}
