package simcluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// unmet is the error for a rule that does not hold yet. It becomes a violation if the final check times out.
type unmet struct {
	rule    Rule
	detail  string
	objects []*object
}

func (u *unmet) Error() string { return u.detail }

// finalCheck runs after writers and faults have stopped. It waits until all dead letters are added, size limits hold,
// and each object is listed or deleted.
func (s *simulation) finalCheck() {
	rules, c := s.scale.compaction.Compaction, s.live.Load()
	s.model.log("the final check starts")
	var owed []*object
	s.model.locked(func() {
		for _, o := range s.model.objects {
			owed = append(owed, o)
		}
	})
	timeout := operationTimeout + 3*(rules.TombstoneDelay+rules.TombstoneRide) + s.scale.compactionTime()
	// Compaction continues, so new objects keep getting tombstones. To make the wait end, an object passes for good once a query has listed it.
	err := await(s.life, timeout, func() (err error) {
		if err := errors.Join(c.settled(s.life), s.idle(), s.rewritten(s.life), s.limitsHold()); err != nil {
			return err
		}
		if owed, err = s.unaccounted(owed); err == nil && len(owed) > 0 {
			detail := fmt.Sprintf("%s and %d more are neither listed nor deleted", owed[0].name, len(owed)-1)
			return errors.Join(&unmet{RuleObjectGone, detail, owed[:1]}, s.approveLateBlocks())
		}
		return errors.Join(err, s.model.lettersAdded(), s.rebuildIfAdvised(), s.silent(), s.expiryRecorded())
	})
	if errors.Is(err, errStuck) {
		left := &unmet{rule: RuleServes, detail: err.Error()}
		errors.As(err, &left)
		s.model.locked(func() { s.model.violate(left.rule, left.detail, nil, left.objects...) })
	}
}

// approveLateBlocks approves the short retention periods again. A block that arrives expired waits for that, and the
// objects of later partitions wait for the block.
func (s *simulation) approveLateBlocks() error {
	periods, err := s.model.periods()
	for _, t := range s.model.tenants {
		if period := periods.Of(t.name); period > 0 && period < partition {
			err = errors.Join(err, s.live.Load().approvePeriod(s.life, t, period))
		}
	}
	return err
}

// idle returns an error while an operation runs, a group is paused, or skerry doctor finds something broken.
func (s *simulation) idle() error {
	c := s.live.Load()
	state, err := c.state(s.life)
	for _, op := range state.GetOperations() {
		if !op.Ended() {
			return fmt.Errorf("operation %v has not ended", op)
		}
	}
	for _, g := range state.GetMap().GetGroups() {
		for _, r := range state.GetMap().GetRanges() {
			span := clusterv1.TenantRef(g.GetTenant())
			inside := r.Keyspace == span.Keyspace && span.Contains(r.Lo) && span.Contains(r.Hi-1)
			if g.Reserved() && r.GroupId == g.GroupId && !inside {
				return &unmet{rule: RuleCommand, detail: fmt.Sprintf("the group of %s has the range %v", g.Tenant, r)}
			}
		}
	}
	for _, finding := range state.GetFindings() {
		if finding.GetSeverity() == nodev1.Finding_SEVERITY_CRITICAL {
			return fmt.Errorf("skerry doctor finds %v", finding)
		}
		if finding.GetCode() == "object-resized" || finding.GetCode() == "object-absent" && s.model.bucket.has(finding.GetSubject()) {
			return &unmet{rule: RuleCommand, detail: fmt.Sprintf("skerry doctor is wrong to find %v", finding)}
		}
	}
	status, statusErr := ask(s.life, c.admin.CompactionStatus, &adminv1.CompactionStatusRequest{Limit: 1})
	for _, g := range status.GetGroups() {
		if g.GetStatus().GetPaused() {
			return &unmet{rule: RuleCommand, detail: fmt.Sprintf("group %d is paused, although compaction was resumed", g.GetGroupId())}
		}
	}
	return errors.Join(err, statusErr)
}

// unaccounted returns the candidates that are still in the bucket, although they are not listed, kept for an undo of retention, or excused.
func (s *simulation) unaccounted(candidates []*object) (left []*object, err error) {
	accounted, err := s.live.Load().expired(s.life)
	if err != nil {
		return candidates, err
	}
	for _, t := range s.model.tenants {
		blocks, err := s.queryBlocks(s.life, t)
		if err != nil {
			return candidates, err
		}
		s.model.locked(func() {
			for _, block := range blocks {
				accounted[objectOf(block)] = !s.model.objects[objectOf(block)].holdsDeletedService()
			}
		})
	}
	s.model.locked(func() {
		for _, o := range candidates {
			if !accounted[o.name] && !s.model.mayBeLeftOver(o) && s.model.bucket.has(o.name) {
				left = append(left, o)
			}
		}
	})
	return left, err
}

// expired returns the objects whose removal by retention can still be undone.
func (c *cluster) expired(ctx context.Context) (map[string]bool, error) {
	names := map[string]bool{}
	response, err := ask(ctx, c.admin.ListTombstones, &adminv1.ListTombstonesRequest{Limit: 1000})
	for _, g := range response.GetGroups() {
		for _, held := range g.GetList().GetTombstones() {
			if held.GetSince()+g.GetList().GetLag() > time.Now().UnixNano() {
				for _, name := range c.model.bucket.covered(held.GetTombstone()) {
					names[name] = true
				}
			}
		}
	}
	return names, errors.Join(err, groupErrors(response.GetGroups()))
}

// lettersAdded returns an error if a profile has a dead letter, but no query has ever returned it.
func (m *model) lettersAdded() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, t := range m.tenants {
		for _, d := range t.data {
			found := !d.stored.IsZero() || (d.other != nil && !d.other.stored.IsZero())
			if d.lettered && !found && d.due.IsZero() && !d.mayBeGone() {
				return &unmet{RuleKept, fmt.Sprintf("the dead letter of %s was never added", d), d.objects}
			}
		}
	}
	return nil
}
