package simcluster

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	"github.com/skerrydb/skerry/proto/blockobject"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/removed"
)

// This file checks the two invariants of package removed, and has the operators who paste what Skerry prints.

// judgeRemovals runs after each operation and each pasted command. A failed call is no fault here.
func (s *simulation) judgeRemovals(ctx context.Context) {
	for _, t := range s.model.tenants[steadyTenants:] {
		_, _ = s.queryBlocks(ctx, t) // The model judges each response (invariant removed-stays-removed).
		_, _ = s.receipts(ctx, t)
	}
}

// receipts returns a tenant's deletions, and checks those that are done against every object of the bucket, whether the
// cluster has ever known it or not (invariant done-means-gone).
func (s *simulation) receipts(ctx context.Context, t *tenant) (*nodev1.ListServiceDeletionsResponse, error) {
	response, err := ask(ctx, s.live.Load().admin.ListServiceDeletions, &adminv1.ListServiceDeletionsRequest{Tenant: t.name})
	m := s.model
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, receipt := range response.All() {
		if receipt.State() != "done" {
			continue
		}
		deleted := func(d *datum) bool {
			existed := d.tenant == t && d.objects[0].written.Before(time.UnixMilli(int64(receipt.GoneBy)))
			return existed && slices.ContainsFunc(t.deletions, func(x *deletion) bool {
				same := x.service == receipt.Service && x.window == receipt.Window()
				return same && x.started.UnixMilli() <= int64(receipt.Until) && x.removes(d)
			})
		}
		for _, o := range m.objects {
			if slices.ContainsFunc(o.data.all(), deleted) && m.bucket.has(o.name) {
				m.violate(RuleDone, fmt.Sprintf("%s has data of %s, whose deletion is done: %v", o.name, t.name, receipt), t, o)
			}
		}
	}
	return response, err
}

var objectInText = regexp.MustCompile(`^(blocks|segments)/\S+`)

// followReceipt does what a receipt advises. It first tries to keep an object's other profiles. If the rebuild does not
// want the object either, it deletes the object.
func (s *simulation) followReceipt(ctx context.Context, receipt *nodev1.Receipt) error {
	o := &operation{simulation: s, kind: kind{name: "receipt"}, random: rand.New(rand.NewPCG(rand.Uint64(), 0))}
	for _, line := range receipt.Remains {
		name := objectInText.FindString(line)
		if name == "" {
			return s.rebuildIfAdvised()
		}
		if !s.model.bucket.has(name) {
			continue
		}
		s.model.log("a receipt says: %s", line)
		if strings.Contains(line, "within a day") {
			receipt.Remains, receipt.Checked = nil, 1 // That is longer than a run.
			return nil
		}
		if _, since, found := strings.Cut(line, "skerry rebuild -since "); found {
			at, err := time.Parse(time.RFC3339, since)
			if err == nil {
				err = o.rebuildSince(ctx, at)
			}
			if s.judgeRemovals(ctx); err != nil {
				return err
			}
		}
		report, err := o.check(ctx, s.live.Load(), recovery.CheckOptions{})
		if err != nil {
			return err
		}
		for _, f := range report.Findings {
			unwanted := f.Verdict == rebuild.Excluded || f.Verdict.Action() == rebuild.Delete || f.Verdict.Action() == rebuild.Decide
			if f.Object == name && unwanted && f.Verdict != rebuild.Doubled {
				s.model.touch(name, "is deleted by an operator", nil)
				s.model.bucket.spoil(name, nil)
			}
		}
	}
	return nil
}

// followAdvice runs check objects -leftovers, and then the commands that it prints for missing and needless objects.
func (o *operation) followAdvice(ctx context.Context) error {
	var report *recovery.ScanReport
	err := o.repeat(ctx, func(c *cluster) (err error) {
		report, err = o.check(ctx, c, recovery.CheckOptions{Leftovers: true})
		return err
	})
	if err == nil && strings.HasSuffix(report.Remedies[rebuild.Missing], "skerry rebuild") {
		err = o.rebuildSince(ctx, time.Time{})
		o.judgeRemovals(ctx)
	}
	if err == nil && strings.Contains(report.Remedies[rebuild.Superfluous], "-delete-leftovers") {
		err = o.deleteLeftovers(ctx)
	}
	return err
}

// record says whether the bucket has kept a record of a profile's expiry.
type record int

const (
	notAsked record = iota
	recorded
	unrecorded
)

// noteRecords is called before a restore or a rebuild. The caller holds m.mu.
func (m *model) noteRecords() {
	facts := m.bucket.facts()
	for _, t := range m.tenants {
		for _, d := range t.data {
			if d.expired.IsZero() || d.recorded == unrecorded {
				continue
			}
			named := slices.ContainsFunc(d.objects, func(o *object) bool { return !o.lost && m.bucket.has(o.name) && swept(facts, o.name) })
			if named && (d.recorded == recorded || !m.refilled(d.expired)) {
				d.recorded = recorded
			} else {
				d.recorded = unrecorded
			}
		}
	}
}

// expiryRecorded returns an error until the bucket's records have every object that retention has removed in this run.
func (s *simulation) expiryRecorded() error {
	expired, err := s.live.Load().expired(s.life)
	facts := s.model.bucket.facts()
	for name := range expired {
		if !swept(facts, name) {
			return &unmet{rule: RuleRemoved, detail: "the bucket has no record that retention has removed " + name}
		}
	}
	return err
}

func swept(facts *removed.Facts, name string) bool {
	at, _ := blockobject.Parse(name)
	return facts.JudgeName(at, time.Time{}) == removed.Swept
}

// records returns the bucket's records of retention and migrations, whatever faults it has.
func (b *bucket) records() (all []*removed.Record) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, f := range b.files {
		r := &removed.Record{}
		if strings.HasPrefix(f.name, removed.Prefix) && f.deleted.IsZero() && json.Unmarshal(f.content, r) == nil {
			all = append(all, r)
		}
	}
	return all
}

func (b *bucket) facts() *removed.Facts {
	facts := &removed.Facts{}
	for _, r := range b.records() {
		facts.Add(r)
	}
	return facts
}
