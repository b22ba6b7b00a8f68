package polls

import (
	"context"
	"sync"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
)

const (
	// Times that slots are offered in one poll. What one group leaves goes on to
	// the next; and a group creates jobs in one call and assigns them in another.
	offerRounds = 6
	// Offers to one group in one poll.
	offersEach = 3
	// Reports that may go with an offer: more could take so long that its jobs are lost.
	reportsWithOffer = 128
	// The least time for such a call.
	withReportsMin = time.Second
	// Groups whose backlog one poll asks for.
	probesMax = 32
	// A group that does not answer must not eat up the poll's time.
	offerTimeout = 2 * time.Second
	probeTimeout = 500 * time.Millisecond
)

// offer fills slots with jobs, the most urgent first. It never fails: what was
// obtained is the worker's.
func (p *poll) offer(ctx context.Context, slots int) {
	m := p.fanout.Source.Map()
	if slots <= 0 || m == nil {
		return
	}
	p.backlogs.follow(m)
	calls := make(chan struct{}, p.options.Calls)
	p.probe(ctx, calls)
	for round := 0; round < offerRounds && slots > 0 && ctx.Err() == nil; round++ {
		claims := p.backlogs.claim(slots, p.asked, round == 0)
		if len(claims) == 0 {
			return
		}
		taken := make([]int, len(claims))
		var all sync.WaitGroup
		for i, c := range claims {
			p.asked[c.group]++
			if i > 0 {
				all.Go(func() { taken[i] = p.offerGroup(ctx, calls, c) })
			}
		}
		taken[0] = p.offerGroup(ctx, calls, claims[0]) // on a stack that has grown already
		all.Wait()
		for _, n := range taken {
			slots -= n
		}
	}
}

// reportWithOffer sends the reports in one call with an offer, which saves the group a Raft entry, and tells
// whether they were taken. It does so only if one group gets them all: no other can fail the poll then, and lose
// the jobs with it.
func (p *poll) reportWithOffer(ctx context.Context, slots int) bool {
	m := p.fanout.Source.Map()
	deadline, _ := ctx.Deadline()
	within := time.Until(deadline) / 2 // the other half is for the reports alone
	if slots == 0 || m == nil || len(p.updates) > reportsWithOffer || within < withReportsMin {
		return false
	}
	parts := fanout.Cover(m, p.reports.spans)
	if len(parts) != 1 {
		return false
	}
	mine := p.reports.of(parts[0])
	if len(p.queue(mine)) > 1 {
		return false
	}
	p.backlogs.follow(m)
	c, claimed := p.backlogs.claimFor(parts[0].Group, slots)
	if !claimed {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	answer, err := p.sendOffer(ctx, make(chan struct{}, 1), c, p.updatesAt(mine))
	if err != nil {
		p.backlogs.keepApart(c.group)
		return false
	}
	if freed := p.reported(mine, answer); answer.GetFilled() {
		p.asked[c.group]++
		p.takeOffered(c, freed, answer)
	} else {
		p.backlogs.withdrawn(c, answer.GetBacklog())
	}
	return true
}

// offerGroup offers slots to one group and returns how many it took.
func (p *poll) offerGroup(ctx context.Context, calls chan struct{}, c claim) (taken int) {
	answer, err := p.sendOffer(ctx, calls, c, nil)
	if err != nil {
		return 0
	}
	return p.takeOffered(c, 0, answer)
}

// sendOffer makes the call. If it fails, it ends the claim.
func (p *poll) sendOffer(ctx context.Context, calls chan struct{}, c claim, updates []*metastorev1.CompactionJobStatusUpdate) (answer *nodev1.PollCompactionResponse, err error) {
	ctx, cancel := context.WithTimeout(ctx, offerTimeout)
	defer cancel()
	err = p.fanout.Group(ctx, fanout.OfferCall, c.group, calls, untouched, func(ctx context.Context, node nodev1.NodeServiceClient, _ fanout.Part) (_ fanout.Take, err error) {
		answer, err = node.PollCompaction(ctx, &nodev1.PollCompactionRequest{
			GroupId: c.group, Poll: &metastorev1.PollCompactionJobsRequest{JobCapacity: uint32(c.slots), StatusUpdates: updates},
			ReportsOnly: len(updates) > 0, AlsoFill: len(updates) > 0,
		})
		return nil, err
	})
	if err != nil {
		p.backlogs.failed(c)
		p.missed(err, "offer")
		p.metrics.offers.WithLabelValues("failed").Inc()
	}
	return answer, err
}

// takeOffered keeps the jobs of an answer and ends the claim. The group may also have filled slots that reports freed.
func (p *poll) takeOffered(c claim, freed int, answer *nodev1.PollCompactionResponse) (taken int) {
	taken = p.take(c.group, c.slots+freed, answer.GetPoll())
	if p.backlogs.offered(c, taken, answer.GetBacklog()) {
		p.metrics.offers.WithLabelValues("taken").Inc()
	} else {
		p.metrics.offers.WithLabelValues("empty").Inc()
	}
	return taken
}

// probe asks groups that were not heard of for long what waits in them. It costs
// no slot.
func (p *poll) probe(ctx context.Context, calls chan struct{}) {
	known := p.backlogs
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var all sync.WaitGroup
	for _, group := range known.stale(probesMax) {
		all.Go(func() {
			var answer *nodev1.PollCompactionResponse
			err := p.fanout.Group(ctx, fanout.ProbeCall, group, calls, nil, func(ctx context.Context, node nodev1.NodeServiceClient, _ fanout.Part) (_ fanout.Take, err error) {
				answer, err = node.PollCompaction(ctx, &nodev1.PollCompactionRequest{
					GroupId: group, ReportsOnly: true, Poll: &metastorev1.PollCompactionJobsRequest{},
				})
				return nil, err
			})
			if err != nil {
				known.failed(claim{group: group})
				p.missed(err, "probe")
				return
			}
			known.learn(group, answer.GetBacklog())
			p.mu.Lock()
			defer p.mu.Unlock()
			p.heard++
		})
	}
	all.Wait()
}

func (p *poll) missed(err error, phase string) {
	p.metrics.unreachable.WithLabelValues(phase).Inc()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.miss(err)
}

// untouched allows another replica only if the first surely did nothing: a
// repeated offer assigns jobs twice, and those of the lost answer wait for the
// end of their leases.
func untouched(err error) bool {
	return fanout.RouteError(nodeclient.AsStatus(err)).GetReason() == clusterv1.RouteError_REASON_NOT_READY
}
