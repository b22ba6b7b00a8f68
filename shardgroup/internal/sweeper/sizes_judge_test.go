package sweeper

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

// This file judges size limits in both directions. It knows which bytes are new profiles, and nothing about baselines.

var sizeSeeds = flag.Uint64("sizes.seeds", 40, "number of random lives of a tenant with a size limit")

// judge holds what a tenant's owner may expect.
type judge struct {
	// The tenant has last fitted, or the operator has last approved, this limit under these settings.
	acceptedLimit    float64
	acceptedSettings merging
	// fitted is when the tenant last fitted its limit without a backlog.
	fitted time.Time
	// room is how far the settled blocks were below the limit after the last sweep.
	room float64
	// inDoubt means that something other than new profiles may explain an excess. After old profiles that lasts until
	// doubtEnds at least.
	inDoubt   bool
	doubtEnds time.Time
	// These count the sweeps that have removed something unasked, also in a surge, and those that have asked.
	removals, surgeRemovals, requests int
}

// This tests the invariants only-new-profiles-displace and new-profiles-always-displace.
func TestSizeLimitsAgainstAJudge(t *testing.T) {
	seeds := *sizeSeeds
	if testing.Short() {
		seeds = min(seeds, 6)
	}
	var total judge
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := newWorld(t, seed)
			w.sweep()
			for range 20 * day / blockInterval {
				w.now = w.now.Add(blockInterval)
				w.happen(w.random.IntN(150))
				w.send(w.random.IntN(200))
				w.work()
				w.sweep()
				w.sweep() // Real sweeps are much more frequent than blocks.
			}
			total.removals += w.removals
			total.surgeRemovals += w.surgeRemovals
			total.requests += w.requests
		})
	}
	t.Logf("%d removals without an approval, %d of them in surges; %d requests", total.removals, total.surgeRemovals, total.requests)
	if !t.Failed() && total.removals > 0 && min(total.surgeRemovals, total.requests) == 0 {
		t.Error("the lives lack a case")
	}
}

func (w *world) fail(format string, args ...any) {
	w.t.Helper()
	w.say(format, args...)
	w.t.Fatal(strings.Join(w.story[max(0, len(w.story)-25):], "\n"))
}

func (w *world) doubtProfiles() {
	w.inDoubt = true
	w.doubtEnds = w.now.Add(36 * time.Hour)
}

// settled returns the blocks that no worker will replace.
func (w *world) settled() []*worldBlock {
	sources := slices.Concat(w.merges(w.merging)...)
	return slices.DeleteFunc(slices.Clone(w.blocks), func(b *worldBlock) bool {
		return slices.Contains(sources, b) || w.awaitsRewrite(b)
	})
}

func bytesOf(blocks []*worldBlock) (sum float64) {
	for _, b := range blocks {
		sum += b.bytes()
	}
	return sum
}

// accept makes a share of the block's foreign bytes fresh.
func (b *worldBlock) accept(share float64) {
	for i, p := range b.parts {
		b.parts[i].fresh += share * p.foreign
		b.parts[i].foreign -= share * p.foreign
	}
}

// acceptWhatFits accepts the limit and the settings if the tenant fits, and the foreign bytes that the limit had room for.
func (w *world) acceptWhatFits() {
	settled := w.settled()
	fits := bytesOf(settled) <= w.limit()
	if fits {
		w.acceptedLimit = w.limit()
		w.acceptedSettings = w.merging
	}
	candidates := slices.DeleteFunc(settled, func(b *worldBlock) bool { return b.beforeRemoval })
	foreign := 0.0
	for _, b := range candidates {
		for _, p := range b.parts {
			foreign += p.foreign
		}
	}
	share := 1.0
	if !fits && foreign > 0 {
		share = min(1, max(0, w.room)/foreign)
	}
	for _, b := range candidates {
		b.accept(share)
	}
}

// sweep runs a sweep, lets the operator react, and judges the outcome.
func (w *world) sweep() {
	w.acceptWhatFits()
	outcome := w.sweepSizes()
	approves := strings.HasPrefix(outcome, "asks") && w.random.IntN(12) == 0
	switch {
	case strings.HasPrefix(outcome, "removes"):
		w.judgeRemoval(w.gone())
	case strings.HasPrefix(outcome, "asks"):
		w.requests++
	}
	if approves {
		w.approve()
	}
	gone := w.gone()
	w.blocks = slices.DeleteFunc(w.blocks, func(b *worldBlock) bool { return slices.Contains(gone, b) })
	w.room = w.limit() - bytesOf(w.settled())

	if w.room >= 0 && w.now.After(w.workersReturn) {
		w.fitted = w.now
	}
	resolved := len(gone) > 0 || bytesOf(w.blocks) <= w.limit()
	if resolved && w.now.After(w.doubtEnds) && w.now.After(w.workersReturn) {
		w.inDoubt = false
	}
	if len(gone) == 0 {
		w.judgeExcess(outcome)
	}
}

// gone returns the blocks that the limit has just removed.
func (w *world) gone() []*worldBlock {
	listed := w.listed()
	return slices.DeleteFunc(slices.Clone(w.blocks), func(b *worldBlock) bool { return slices.Contains(listed, b.id) })
}

// approve does what a leader does for an operator's approval.
func (w *world) approve() {
	all := w.planSizes()
	w.say("the operator approves: %s", all.plans["a"].Asks)
	w.apply(sweepCommand(retentionDecision(1, all.plans["a"].Remove), all.on, nil))
	all = w.planSizes()
	maps.Copy(w.sizes.baselines, all.trimmed)
	maps.Copy(w.sizes.baselines, all.fitting)
	if _, err := w.sizes.storeBaselines(w.keeper()); err != nil {
		w.t.Fatal(err)
	}
	w.acceptedLimit = w.limit()
	w.acceptedSettings = w.merging
	for _, b := range w.settled() {
		b.accept(1)
	}
}

// judgeRemoval checks that no more has gone than if the tenant had only the fresh bytes and one more partition, at their
// final size, and under the accepted limit and settings. That partition is as large as the largest of the last two days.
func (w *world) judgeRemoval(gone []*worldBlock) {
	merged := slices.Concat(slices.Concat(w.merges(w.merging), w.merges(w.acceptedSettings))...)
	var newest time.Time
	for _, b := range gone {
		if b.partition().After(newest) {
			newest = b.partition()
		}
	}
	needed := 0.0
	recent := map[time.Time]float64{{}: partitionBytes}
	for _, b := range w.blocks {
		b.beforeRemoval = true
		share := 1.0
		if slices.Contains(merged, b) {
			share = mergedShare
		}
		for _, p := range b.parts {
			if !b.partition().Before(newest) && !w.isDeleted(b, p) {
				needed += share * p.fresh
			}
			if w.now.Sub(b.partition()) < 2*day {
				recent[b.partition()] += share * p.fresh
			}
		}
	}
	if spare := max(w.limit(), w.acceptedLimit) - needed; spare > slices.Max(slices.Collect(maps.Values(recent))) {
		w.fail("the partition of %s has gone without an approval, but fits with %.1f partitions to spare",
			newest.Format("Jan 2 15h"), spare/partitionBytes)
	}
	w.removals++
	if w.now.Before(w.surgeEnds) {
		w.surgeRemovals++
	}
}

// judgeExcess checks a sweep that has removed nothing. An excess must always be reported. Without a doubt, it may only
// consist of the newest hours, or of up to three unusually large blocks, whose sizes may be wrong.
func (w *world) judgeExcess(outcome string) {
	settled := w.settled()
	excess := bytesOf(settled) - w.limit()
	removable := slices.ContainsFunc(settled, func(b *worldBlock) bool { return w.now.Sub(b.partition()) >= 12*time.Hour })
	if excess < 1000 { // The index has whole numbers.
		return
	}
	if outcome == "nothing" && w.planSizes().overLimit["a"] == "" {
		w.fail("the tenant is %.1f partitions above its limit, and nothing says so", excess/partitionBytes)
	}
	var large []float64
	for _, b := range settled {
		if b.bytes() > 2*partitionBytes {
			large = append(large, b.bytes())
		}
	}
	slices.Sort(large)
	for _, bytes := range large[max(0, len(large)-3):] {
		excess -= bytes
	}
	if excess > 0 && removable && !w.inDoubt {
		all := w.planSizes()
		w.fail("new profiles keep the tenant %.1f partitions above its limit: %s: %s",
			excess/partitionBytes, outcome, all.plans["a"].Asks+all.overLimit["a"])
	}
}
