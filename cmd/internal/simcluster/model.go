package simcluster

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/internal/harness/history"
	"github.com/skerrydb/skerry/internal/harness/testworker/release"
	"github.com/skerrydb/skerry/internal/partial"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// Rule names an invariant that the model checks.
type Rule string

// These are the rules. exceptions.go lists the cases in which one does not apply.
const (
	RuleKept         Rule = "acknowledged data is visible"
	RuleOldestFirst  Rule = "a size limit removes the oldest data first"
	RuleNearLimit    Rule = "a tenant ends near its size limit"
	RuleWhole        Rule = "a rebalance keeps a tenant with a size limit whole"
	RuleOnce         Rule = "data is visible once"
	RuleRemoved      Rule = "removed-stays-removed"
	RuleDone         Rule = "done-means-gone"
	RuleObjectKept   Rule = "a listed block has its object"
	RuleObjectGone   Rule = "no object is left that should be gone"
	RuleAgree        Rule = "label and tenant queries agree"
	RuleLinearizable Rule = "reads are linearizable"
	RulePause        Rule = "a pause holds"
	RuleOneOwner     Rule = "at most one cluster deletes objects"
	RuleSuperseded   Rule = "superseded and lost nodes stop"
	RuleCommand      Rule = "a command does its job"
	RuleServes       Rule = "the cluster serves after faults end"
	RuleIsolated     Rule = "a lost group harms nobody else"
)

// Operators never remove data of the first steadyTenants tenants. Package history requires that, so it checks only their queries.
const tenantCount, steadyTenants = 5, 2

// datum is one profile, with all that the model knows about it.
type datum struct {
	history.Datum
	tenant  *tenant
	service string
	// made is the time in the id of the datum's segment. oldest is the earliest time in the id of any block that has the datum.
	made, oldest time.Time
	// stored is the time from which queries must find the datum. It is zero while the outcome of the add is unknown.
	stored time.Time
	// arrived is when a query first showed that the push had left its stream for its tenant's group.
	arrived time.Time
	// lettered is set if the writer has left a dead letter, so that queries must find the datum eventually.
	lettered bool
	// due is when retention was first allowed to remove the datum, and expired is when a query showed that it had done so.
	due, expired time.Time
	// recorded says whether the bucket knew of the expiry at the start of each restore and rebuild since.
	recorded record
	// bySize is set if the datum became due because of a size limit.
	bySize bool
	// padding is the final size of a large profile.
	padding uint64
	// askedTwice is set if an operator has added a block with the datum by -overlapping add.
	askedTwice bool
	// givenUp is set if the object of a block with the datum was lost, or an operator has started to remove such a block.
	givenUp bool
	objects []*object
	// other is the other attempt of a push that was repeated. The second attempt has the first as its original, and may
	// have a new id. seenOnce is when a query last showed that compaction has dropped this attempt.
	other, original *datum
	newID           bool
	seenOnce        time.Time
	// retried is set if the datum's upload has failed, and the cluster has acknowledged the other attempt.
	retried bool
}

type tenant struct {
	name      string
	lane      uint32
	data      []*datum
	deletions []*deletion
	// period is the retention period in the nodes' settings, and approved is the period that an operator has approved. 0 means none.
	period, approved time.Duration
	// limit is the size limit, or 0. bytes has, by the start of a partition, a size that the tenant's blocks never exceed
	// there once they are fully compacted.
	limit uint64
	bytes map[time.Time]uint64
	// unapproved is set while the tenant's limit has got no approval, and no new profile can displace anything.
	unapproved bool
	// silentUntil is the time until which writers send no data of this tenant.
	silentUntil time.Time
}

// target is what an operator deletes: one service, or the whole tenant if the service is empty.
type target struct {
	*tenant
	service string
	// window limits the deletion of a service, unless it is zero.
	window raftlogv1.Window
}

// until returns the deletion of the target with a cutoff.
func (t target) until(cutoff uint64) *raftlogv1.DeletedService {
	return &raftlogv1.DeletedService{Tenant: t.name, Service: t.service, Until: cutoff, From: t.window.From, To: t.window.To}
}

// deletion is one deletion of a target, from the first attempt to the one that succeeded.
type deletion struct {
	target
	started, done time.Time
	forgotten     bool
	// fates is set for a window. It lacks the profiles that the deletion must keep.
	fates map[*datum]fate
}

// concerns reports whether the deletion may cover a datum. The datum must be of the deletion's tenant.
func (x *deletion) concerns(d *datum) bool {
	return (x.service == "" || x.service == d.service) && (x.window.Whole() || x.fates[d] != shown)
}

// removes reports whether the deletion has certainly removed a datum of its tenant.
func (x *deletion) removes(d *datum) bool {
	covered := x.concerns(d) && (x.window.Whole() || x.fates[d] == inside)
	return covered && d.made.Before(x.started) && !x.done.IsZero() && !x.forgotten
}

// object is what the model knows of a block's object.
type object struct {
	name  string
	level uint32
	data  content
	// dropped holds the repeated pushes that workers have left out of this block and its sources.
	dropped []*datum
	// owed is when the cluster last showed that it knows the object. From then on it must either list the block, or have the object deleted.
	owed   time.Time
	events []event
	// assigned is the start time of the last poll that returned a compaction job for this segment.
	assigned time.Time
	// results holds the blocks that compaction jobs have made from this block.
	results []*object
	// lost is set if the bucket has lost or damaged the object, and kept if the block is removed without a tombstone.
	lost, kept bool
	// twin is set if an operator has added the block as a second copy of another one, or a job has compacted such a block into it.
	twin bool
	// written is when a client last started to write the object, and removing is when an operator set out to remove the block.
	// removed is when the operator's command succeeded.
	written, removing, removed time.Time
}

// model tracks what the index and the bucket must hold. Clients and operators report to it what they do and see.
type model struct {
	*journal
	bucket *bucket
	grace  time.Duration
	steady history.Data

	mu      sync.Mutex
	tenants []*tenant
	objects map[string]*object
	// restores is active from the loss of nodes until the index has caught up with the bucket. readds is active during commands that add blocks from the bucket.
	restores, readds activity
	restored         []restoredState
	// undos is the part of readds that undoes retention.
	undos activity
	// overlapAdds is active while an operator's commands have -overlapping add.
	overlapAdds activity
	// partialBackups names the backups that were taken before an index had caught up with the bucket.
	partialBackups []string
	// switches is active during a switch of metastores, and rollovers during the part of it in which queries use the mirror's target.
	// That target has all data that was stored before the time synced.
	switches, rollovers activity
	synced              time.Time
	// moves is active while an operator moves ranges by other means than a rebalance.
	moves activity
	// keepsOrphans is active while the cluster may have a data format without clusterv1.FeatureOrphanCollection.
	keepsOrphans activity
	// paused is when the cluster acknowledged a pause of compaction. It is zero once an operator has started to resume compaction.
	paused time.Time
	// layouts holds the maps that routers have lately used, each with the time at which it was last seen.
	layouts map[*clusterv1.Map]time.Time
}

// restoredState says up to which time a restore's state certainly had all changes, and when the restore was complete.
type restoredState struct{ saved, complete time.Time }

// activity records how many tasks of one kind are running, and when the last one ended.
type activity struct {
	running int
	ended   time.Time
}

// since reports whether such a task has been running at any time from t on.
func (a activity) since(t time.Time) bool { return a.running > 0 || !a.ended.Before(t) }

// refilled reports whether an operation may have brought blocks back into the index at any time from t on.
func (m *model) refilled(t time.Time) bool {
	return m.readds.since(t) || m.restores.since(t) || m.switches.since(t)
}

func newModel(j *journal, b *bucket, grace time.Duration) *model {
	m := &model{journal: j, bucket: b, grace: grace, objects: map[string]*object{}, layouts: map[*clusterv1.Map]time.Time{}}
	for lane := range uint32(tenantCount) {
		m.tenants = append(m.tenants, &tenant{name: fmt.Sprint("tenant-", lane), lane: lane, bytes: map[time.Time]uint64{}})
	}
	return m
}

func (m *model) locked(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
}

// begin records that work starts, and returns the function that records its end.
func (m *model) begin(a *activity) (end func()) {
	m.locked(func() {
		if a == &m.restores || a == &m.readds {
			m.noteRecords()
		}
		a.running++
	})
	return func() { m.locked(func() { a.running, a.ended = a.running-1, time.Now() }) }
}

// writing records that a client is about to write an object.
func (m *model) writing(name string, level uint32, idTime time.Time, data content, why string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	o := m.objects[name]
	if o == nil {
		o = &object{name: name, level: level}
		m.objects[name] = o
	}
	o.data = data
	o.written = time.Now()
	m.noteInWindows(o)
	o.events = append(o.events, m.log("%s is written: %s", name, why))
	for _, dataset := range data {
		for _, d := range dataset {
			if !slices.Contains(d.objects, o) {
				d.objects = append(d.objects, o)
			}
			if idTime.Before(d.oldest) {
				d.oldest = idTime
			}
		}
	}
}

// touch records an event in the life of an object, and applies a change to the object if one is given.
func (m *model) touch(name, what string, change func(*object)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if o := m.objects[name]; o != nil {
		o.events = append(o.events, m.log("%s %s", name, what))
		if change != nil {
			change(o)
		}
	}
}

func (o *object) owe() { o.owed = time.Now() }

// expectation says whether a query must find a datum.
type expectation int

const (
	either expectation = iota
	present
	absent
)

// expect returns whether a query must, must not or may return a datum. The query started at the given time and has just ended. The caller holds m.mu.
func (m *model) expect(d *datum, call time.Time) expectation {
	m.noteDue(d)
	if d.other != nil {
		m.noteDue(d.other)
	}
	deleted := func(x *deletion) bool { return (x.removes(d) || m.wentWithBlock(x, d)) && x.done.Before(call) }
	switch {
	case slices.ContainsFunc(d.tenant.deletions, deleted):
		return absent
	case d.mayBeGone() || d.mayGoWithOtherAttempt():
		return either
	case !d.expired.IsZero() && d.expired.Before(call) && !m.mayReturn(d):
		return absent
	case d.due.IsZero() && !d.stored.IsZero() && d.stored.Before(call) && !m.mayLag(d, call):
		return present
	}
	return either
}

// noteDue sets d.due when retention is first allowed to remove the datum.
func (m *model) noteDue(d *datum) {
	if period := d.tenant.approved; period != 0 && d.due.IsZero() && m.pastPeriod(d.oldest, d.push().made, period) {
		d.due = time.Now()
		d.bySize = false
	}
	if d.due.IsZero() && d.beyondLimit() {
		d.due = time.Now()
		d.bySize = true
	}
}

// pastPeriod reports whether both a block's partition and its data have ended more than a retention period ago.
func (m *model) pastPeriod(idTime, dataEnd time.Time, period time.Duration) bool {
	return time.Since(idTime.Truncate(partition).Add(partition+m.grace)) >= period && time.Since(dataEnd) >= period
}

// judgeBlocks checks the response to a query for all of a tenant's data.
func (m *model) judgeBlocks(t *tenant, call time.Time, blocks []*metastorev1.BlockMeta, trailer metadata.MD) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.incomplete(call) {
		return
	}
	in := make([]*object, len(t.data))
	for _, block := range blocks {
		o := m.objects[objectOf(block)]
		if !o.removed.IsZero() && o.removed.Before(call) && !o.addedAgain() {
			m.violate(RuleRemoved, o.name+" was removed, but is listed", t, o)
		}
		if !o.mayBeAbsent() && !m.bucket.has(o.name) {
			m.violate(RuleObjectKept, o.name+" is listed, but is not in the bucket", t, o)
		}
		o.owe()
		m.askTwiceIfSourceIsLost(o)
		for _, d := range o.data.read(block) {
			if d.tenant != t {
				m.violate(RuleAgree, fmt.Sprintf("a query of %s finds %s", t.name, d), t, o)
				return
			}
			if first := in[d.Serial]; first != nil && !d.mayCountTwice(first, o) {
				m.violate(RuleOnce, fmt.Sprintf("%s is in %s and in %s", d, first.name, o.name), t, d.objects...)
			}
			in[d.Serial] = o
			m.noteArrival(d, o, call)
		}
	}
	m.judgeOrder(t, call, blocks, in)
	m.judgeRetried(t, in)
	for _, d := range t.data {
		switch {
		case in[d.Serial] != nil:
			m.judgeDatum(d, call, in[d.Serial])
		case d.other != nil && (in[d.other.Serial] != nil || m.mayBeLeftOut(d.other, call, trailer)):
		case !m.mayBeLeftOut(d, call, trailer):
			m.judgeDatum(d, call, nil)
		}
	}
	if partial.Warning(trailer) == "" {
		m.recordQuery(t, call, in)
		m.judgeDropped(in)
	}
}

// judgeDatum reports a violation if a query wrongly returned or missed a datum. The object is the one that had the datum, or nil if none did.
func (m *model) judgeDatum(d *datum, call time.Time, in *object) {
	m.decideFate(d, call, in != nil)
	switch want := m.expect(d, call); {
	case in != nil && want == absent:
		m.violate(RuleRemoved, fmt.Sprintf("%s is back, in %s", d, in.name), d.tenant, d.objects...)
	case in == nil && want == present:
		m.violate(RuleKept, fmt.Sprintf("%s is missing", d), d.tenant, d.objects...)
	case in != nil && (d.stored.IsZero() || !d.expired.IsZero()):
		d.stored, d.expired = time.Now(), time.Time{}
	case in == nil && !d.due.IsZero() && d.expired.IsZero() && !d.stored.IsZero() && d.stored.Before(call):
		d.expired, d.recorded = time.Now(), notAsked
	}
}

// recordQuery passes the newest data of a response to package history. Including older data would take too much memory in a long run.
func (m *model) recordQuery(t *tenant, call time.Time, in []*object) {
	if t.lane >= steadyTenants || len(in) == 0 || m.mayBeStale(call) {
		return
	}
	query := history.Query{Lane: t.lane, Call: m.offset(call), Return: m.offset(time.Now()), First: uint32(max(0, len(in)-100)), Last: uint32(len(in) - 1)}
	for serial := query.First; serial <= query.Last; serial++ {
		if in[serial] != nil {
			query.Found = append(query.Found, serial)
		}
	}
	m.steady.Query(query)
}

// judgeSummary checks the response to a label or tenant query. shown holds the response's values, and key returns the value that a datum causes.
func (m *model) judgeSummary(
	what string, t *tenant, call time.Time, trailer metadata.MD, shown map[string]bool, key func(*datum) string,
) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.incomplete(call) {
		return
	}
	possible := map[string]bool{}
	for _, d := range t.data {
		want := m.expect(d, call)
		if want == present && !shown[key(d)] && !m.mayBeLeftOut(d, call, trailer) {
			m.violate(RuleAgree, fmt.Sprintf("%s omits %s", what, d), t, d.objects...)
		}
		possible[key(d)] = possible[key(d)] || want != absent || what != labelQuery && t.mayLookAlive()
	}
	for value, is := range shown {
		if is && !possible[value] {
			m.violate(RuleAgree, fmt.Sprintf("%s shows %q of %s, but all such data was removed", what, value, t.name), t)
		}
	}
}

// judgeJob reports a violation if a poll got a job although compaction was paused before the poll started.
func (m *model) judgeJob(job *metastorev1.CompactionJob, call time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.paused.IsZero() && m.paused.Before(call) {
		m.violate(RulePause, "a worker got the job "+job.Name, nil)
	}
	for _, id := range job.SourceBlocks {
		if job.CompactionLevel == 0 {
			segment := m.objects[objectName("", job.Shard, 0, id)]
			segment.assigned = call
			m.abandonCancelled(segment, ulid.MustParse(id).Timestamp())
		}
	}
}

// judgeSources checks that a job's sources have each datum once. Queries may miss that: the job can finish between two
// of them, and workers before Pyroscope 2.5 then drop the copy. The attempts of a repeated push are separate data.
func (m *model) judgeSources(task release.Task, sources []content) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, source := range task.Sources {
		m.askTwiceIfSourceIsLost(m.objects[objectOf(source)])
	}
	in, asked := map[*datum]*object{}, 0
	for i, data := range sources {
		o := m.objects[objectOf(task.Sources[i])]
		for _, d := range data.all() {
			first := in[d]
			in[d] = o
			if first == nil {
				continue
			}
			if !d.addedTwice(first, o) {
				detail := fmt.Sprintf("job %s gets %s from %s and from %s", task.Job.Name, d, first.name, o.name)
				m.violate(RuleOnce, detail, d.tenant, d.objects...)
				return
			}
			asked++
		}
	}
	if asked > 0 {
		m.log("job %s gets %d second copies that an operator has added", task.Job.Name, asked)
	}
}

func (d *datum) String() string { return fmt.Sprintf("datum %d of %s", d.Serial, d.tenant.name) }
