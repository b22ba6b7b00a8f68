package polls

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner/offers"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// finishedLevel is the level of the blocks with which ordinary compaction ends.
const finishedLevel = 3

// offerSpare offers slots to rewrites and merges, given the number that ordinary compaction has left free. These jobs
// can run for long, so as many slots as they hold stay free for the next segments (invariant half-stays-free). It
// returns the number of slots that were taken.
func (p *poll) offerSpare(ctx context.Context, free int) (taken int) {
	p.spare = true
	for round := 0; round < offerRounds && ctx.Err() == nil; round++ {
		group := p.hints.withSpareWork()
		if group == 0 {
			break
		}
		surplus := free - taken - p.spareInUse()
		// An odd slot is used if another worker keeps one free instead. A lone worker's last slot is shared in time.
		slots := surplus / 2
		single := free == 1 && surplus == 1 && p.workers.aloneAndRested(ctx, time.Now())
		if single || (surplus%2 == 1 && p.workers.surplus() > 0) {
			slots++
		}
		if slots <= 0 {
			break
		}
		offer := offers.Offer{Group: group, Slots: slots}
		p.hints.change(offers.Offer{Group: group}, func(g *hint) { g.Offered += slots })
		taken += p.offerGroup(ctx, make(chan struct{}, 1), offer)
	}
	return taken
}

// spareInUse counts the worker's jobs on finished blocks.
func (p *poll) spareInUse() (jobs int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, assignment := range slices.Concat(p.renewed, p.granted) {
		_, _, level, err := metastorev1.ParseJobName(assignment.GetName())
		if err == nil && level >= finishedLevel {
			jobs++
		}
	}
	return jobs
}

// withSpareWork returns a random group among those with the most urgent work for spare slots, or 0 if none has any.
func (h *hints) withSpareWork() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	var best []*hint
	for _, g := range h.groups {
		switch {
		case g.spareLevel == 0 || g.updated.IsZero() || g.emptyOffers >= emptyOffersMax:
		case len(best) == 0 || g.spareLevel < best[0].spareLevel:
			best = append(best[:0], g)
		case g.spareLevel == best[0].spareLevel:
			best = append(best, g)
		}
	}
	if len(best) == 0 {
		return 0
	}
	return best[rand.N(len(best))].ID
}
