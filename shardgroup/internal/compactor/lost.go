package compactor

import (
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/schedule"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// Jobs whose leases expire within lossLength count as one loss, which is reported for lossesKept.
	lossLength, lossesKept = 15 * time.Second, 20 * time.Minute
	// holdersMax is twice the default limit on a group's jobs. Only cancelled and moved jobs can pile up to it.
	holdersMax = 20_000
)

// lostJobs is a leader's memory of who has got each job, and of the leases that have expired.
type lostJobs struct {
	mu      sync.Mutex
	holders map[string]holder
	losses  []loss
	cleared schedule.Cleared
	// round counts the resets of cleared. The loss of a job that was assigned in an earlier round is no news.
	round int
}

// holder describes a job's last assignment.
type holder struct {
	address  string
	token    uint64
	failures uint32
	round    int
}

type loss struct {
	at      time.Time
	address string
	jobs    uint32
}

// note takes an applied decision into account. It logs the first job of each loss.
func (l *lostJobs) note(d decision, log *zap.Logger) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.holders == nil || len(l.holders) > holdersMax {
		l.holders = map[string]holder{}
	}
	lose := func(job string, expired planner.Time) {
		h, known := l.holders[job]
		if known && h.round == l.round {
			l.cleared = schedule.Cleared{}
			l.round++
		}
		at := time.Now().Add(-d.Now.Sub(expired))
		i := slices.IndexFunc(l.recent(), func(one loss) bool { return one.at.Sub(at).Abs() < lossLength })
		if i < 0 && time.Since(at) > lossesKept {
			return
		}
		if i < 0 {
			i = len(l.losses)
			l.losses = append(l.losses, loss{at: at, address: h.address})
			log.Warn("a compaction-worker has stopped reporting a job, which is retried; see its log",
				zap.String("worker", h.address), zap.String("job", job))
		}
		l.losses[i].jobs++
	}
	for _, c := range d.Complete {
		if len(c.NewBlocks) > 0 {
			l.cleared[l.holders[c.Was.Name].failures]++
		}
		delete(l.holders, c.Was.Name)
	}
	for _, givenUp := range d.GiveUp {
		if givenUp.Reason.Code == planner.GivenUp {
			lose(givenUp.Was.Name, d.Now)
		}
		delete(l.holders, givenUp.Was.Name)
	}
	for i, share := range d.Shares {
		for _, grant := range share.Assign {
			if grant.Reason.Code == planner.AssignedAgain {
				lose(grant.Was.Name, grant.Reason.At)
			}
			address := d.polls[i].request.GetWorker().GetAddress()
			l.holders[grant.Was.Name] = holder{address, grant.Token, grant.Failures, l.round}
		}
	}
}

// recent returns the losses that are still reported. The caller holds the lock.
func (l *lostJobs) recent() []loss {
	l.losses = slices.DeleteFunc(l.losses, func(one loss) bool { return time.Since(one.at) > lossesKept })
	return l.losses
}

// list returns the recent losses.
func (l *lostJobs) list() (all []*nodev1.Loss) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, one := range l.recent() {
		all = append(all, &nodev1.Loss{Address: one.address, AgeNanos: int64(time.Since(one.at)), Jobs: one.jobs})
	}
	return all
}

func (l *lostJobs) clearedJobs() schedule.Cleared {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.cleared
}

// workerOf returns the address of the worker that got a job with the given token, or "".
func (l *lostJobs) workerOf(job string, token uint64) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.holders[job]; h.token == token {
		return h.address
	}
	return ""
}

// ReportLosses adds the losses that the node has seen as a leader to its report.
func (c *Compactor) ReportLosses(report *nodev1.NodeReport) {
	for _, found := range c.polls.Range {
		report.Losses = append(report.Losses, found.(*polls).lost.list()...)
	}
}
