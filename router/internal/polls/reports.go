package polls

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

const (
	// Reports in one call to a group, and their bytes. Groups take 16,384 and 64 MiB, but
	// an attempt is given up after some hundred milliseconds: these are applied sooner.
	reportsEach     = 1024
	reportBytesEach = 16 << 20
)

// place is a point of the hash space.
type place struct {
	keyspace clusterv1.Keyspace
	point    uint64
}

// reports are updates that go out together: in one call to each group.
type reports struct {
	// Updates by the point of their job, and the spans of those points.
	byPoint map[place][]int
	spans   []fanout.Span
}

func (r *reports) add(at fanout.Span, update int) {
	key := place{at.Keyspace, at.Lo}
	if r.byPoint == nil {
		r.byPoint = map[place][]int{}
	}
	if r.byPoint[key] == nil {
		r.spans = append(r.spans, at)
	}
	r.byPoint[key] = append(r.byPoint[key], update)
}

// of lists the updates for a part, in their order.
func (r *reports) of(part fanout.Part) []int {
	var mine []int
	for _, ref := range part.Refs {
		mine = append(mine, r.byPoint[place{ref.GetKeyspace(), ref.GetLo()}]...)
	}
	slices.Sort(mine)
	return mine
}

// report sends every update to the group of its job. Groups stand for
// themselves: those that can be reached renew their leases.
func (p *poll) report(ctx context.Context) {
	if len(p.reports.spans) == 0 {
		return
	}
	m, err := p.fanout.Source.Await(ctx)
	if err != nil {
		p.unreported(err)
		return
	}
	together, queues := p.divide(m)
	var all sync.WaitGroup
	for _, queue := range queues {
		all.Go(func() { p.sendInTurn(ctx, queue) })
	}
	p.send(ctx, together)
	all.Wait()
}

// divide returns what takes one call to each group, and a queue of calls for each
// group that gets more.
func (p *poll) divide(m *clusterv1.Map) (together *reports, queues [][]*reports) {
	together = &reports{}
	for _, part := range fanout.Cover(m, p.reports.spans) {
		mine := p.reports.of(part)
		if queue := p.queue(mine); len(queue) > 1 {
			queues = append(queues, queue)
			continue
		}
		for _, i := range mine {
			together.add(p.points[i], i)
		}
	}
	return together, queues
}

// queue divides a group's updates. Those of one job stay together, in their order:
// the first one counts.
func (p *poll) queue(mine []int) []*reports {
	var names []string
	jobs := map[string][]int{}
	for _, i := range mine {
		name := p.updates[i].GetName()
		if jobs[name] == nil {
			names = append(names, name)
		}
		jobs[name] = append(jobs[name], i)
	}
	var queue []*reports
	count, bytes := 0, 0
	for _, name := range names {
		size := 0
		for _, i := range jobs[name] {
			size += p.updates[i].SizeVT()
		}
		if len(queue) == 0 || count+len(jobs[name]) > reportsEach || bytes+size > reportBytesEach {
			queue = append(queue, &reports{})
			count, bytes = 0, 0
		}
		count, bytes = count+len(jobs[name]), bytes+size
		for _, i := range jobs[name] {
			queue[len(queue)-1].add(p.points[i], i)
		}
	}
	return queue
}

// sendInTurn sends one call after the other, as long as there is time for the next:
// one that is cut off makes its node look as if it hangs.
func (p *poll) sendInTurn(ctx context.Context, queue []*reports) {
	longest := time.Duration(0)
	for _, next := range queue {
		start := time.Now()
		if deadline, _ := ctx.Deadline(); ctx.Err() != nil || deadline.Sub(start) <= longest {
			p.unreported(status.Error(codes.DeadlineExceeded, "their group took others, then time was over"))
			return
		}
		p.send(ctx, next)
		longest = max(longest, time.Since(start))
	}
}

func (p *poll) send(ctx context.Context, r *reports) {
	p.fanout.RunEach(ctx, fanout.ReportCall, r.spans, func(ctx context.Context, node nodev1.NodeServiceClient, part fanout.Part) (fanout.Take, error) {
		return nil, p.reportPart(ctx, node, part.Group, r.of(part))
	}, func(_ []fanout.Span, err error) {
		p.metrics.unreachable.WithLabelValues("report").Inc()
		p.unreported(err)
	})
}

// unreported keeps why some updates were not taken.
func (p *poll) unreported(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.miss(err)
	if p.lost == nil {
		p.lost = err
	}
}

func (p *poll) reportPart(ctx context.Context, node nodev1.NodeServiceClient, group uint64, mine []int) error {
	answer, err := node.PollCompaction(ctx, &nodev1.PollCompactionRequest{
		GroupId: group, ReportsOnly: true, CountDue: true, Poll: &metastorev1.PollCompactionJobsRequest{StatusUpdates: p.updatesAt(mine)},
	})
	if err != nil {
		return err
	}
	p.hints.learn(group, answer)
	p.reported(mine, answer)
	return nil
}

func (p *poll) updatesAt(places []int) []*metastorev1.CompactionJobStatusUpdate {
	updates := make([]*metastorev1.CompactionJobStatusUpdate, len(places))
	for i, at := range places {
		updates[i] = p.updates[at]
	}
	return updates
}

// reported keeps what a group answered to some updates, and returns the slots that they freed. A lease that
// comes with its job is a new one.
func (p *poll) reported(mine []int, answer *nodev1.PollCompactionResponse) (freed int) {
	p.metrics.updates.WithLabelValues("routed").Add(float64(len(mine)))
	given := map[string]bool{}
	for _, job := range answer.GetPoll().GetCompactionJobs() {
		given[job.GetName()] = true
	}
	freed = min(int(answer.GetFreed()), len(mine))
	p.mu.Lock()
	defer p.mu.Unlock()
	p.heard++
	p.freed += freed
	for _, lease := range answer.GetPoll().GetAssignments() {
		if !given[lease.GetName()] {
			p.renewed = append(p.renewed, lease)
		}
	}
	for _, at := range mine {
		p.answered[at] = true
	}
	return freed
}
