package offers

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// This file derives a limit on each worker's jobs from the groups' losses. Routers enforce it, and doctor reports it.
// shardgroup/internal/crashes/DESIGN.md has an example.

const (
	// Workers poll at least this often, so one event, such as a machine's failure, explains losses that are no further apart.
	togetherWithin = 5 * time.Second
	// A loss is unrelated to one that was unrelatedAfter before it. Kubernetes' back-off grows to half of that.
	unrelatedAfter = 10 * time.Minute
	// After a job has finished, a limit stays for holdTime, and then doubles each riseTime. Trying more may cost a crash.
	holdTime, riseTime = 4 * time.Minute, time.Minute
	// A run of losses sets a limit when their weights add up to weightMax. See loss.weight.
	weightMax = 4
)

// Losses are the losses that a group or a node reported at one time.
type Losses struct {
	Reported time.Time
	List     []*nodev1.Loss
}

// Limit is a number, of jobs or of sources, that is lowered by losses and rises again. The zero value is no limit.
type Limit struct {
	// Value is the limit until it rises. It ends when it reaches Fatal, the number that proved too high.
	Value, Fatal int
	// Lost is the time of the last loss, and Worker the address of its worker.
	Lost   time.Time
	Worker string
	// Recovered is when a job first finished after that loss, or zero.
	Recovered time.Time
	// Doubtful means that the workers seem to be alive, as in an outage of the bucket. The first result ends it.
	Doubtful bool
	// Host is the workers' host if all the losses had the same, and otherwise empty.
	Host string
}

// For returns the limit for the worker at an address, or 0 for none. Losses at one host say nothing about other hosts.
func (l Limit) For(address string, now time.Time) int {
	if l.Host != "" && l.Host != hostOf(address) {
		return 0
	}
	return l.At(now)
}

func hostOf(address string) string { return address[:max(0, strings.LastIndexByte(address, ':'))] }

// At returns the limit at a time, or 0 for none.
func (l Limit) At(now time.Time) int {
	if l.Recovered.IsZero() || now.Before(l.Recovered) {
		if now.Sub(l.Lost) > unrelatedAfter {
			return 0
		}
		return l.Value
	}
	doublings := max(0, now.Sub(l.Recovered)-holdTime+riseTime) / riseTime
	if value := l.Value << min(doublings, 16); value < l.Fatal && !l.Doubtful {
		return value
	}
	return 0
}

// loss is the sum of what the groups have lost after one poll.
type loss struct {
	at, recovered        time.Time
	busy                 time.Duration
	worker               string
	jobs, held, finished int
	repeated, connected  bool
}

// weight says how strongly a loss that follows another suggests that workers get too many jobs. One is enough if the
// worker had finished fewer jobs than it then lost. It takes three if it had finished up to four times as many.
func (l *loss) weight() int {
	switch {
	case l.finished < l.jobs:
		return weightMax - 1
	case l.finished < 4*l.jobs:
		return 1
	}
	return 0
}

// LimitAfter returns the limit on each worker's jobs (invariants crashing-workers-get-less and
// healthy-workers-keep-their-slots). It is a quarter of the lost jobs at first, and half of them after further losses.
func LimitAfter(reports []Losses) (limit Limit) {
	var previous time.Time
	weight, host := 0, ""
	for _, l := range sumLosses(reports) {
		// A worker's death takes all its jobs. One of them may explain it, unless their number was recently to blame.
		again := l.at.Sub(limit.Lost) <= unrelatedAfter
		if l.jobs < max(2, l.held) || l.repeated && !again {
			continue
		}
		// A worker that was already busy at the previous loss is a neighbour, not the same worker after a restart.
		if l.at.Sub(previous) <= max(togetherWithin, l.busy) {
			continue
		}
		if l.at.Sub(previous) > unrelatedAfter || l.weight() == 0 && !again {
			weight, host = 1, hostOf(l.worker)
		} else {
			weight += l.weight()
		}
		if host != hostOf(l.worker) {
			host = ""
		}
		previous = l.at
		if weight < weightMax {
			continue
		}
		if current := limit.At(l.at); !again {
			limit = Limit{Value: (l.jobs + 3) / 4, Doubtful: true, Host: host}
		} else if current == 0 || l.jobs <= current { // Otherwise the jobs were assigned before the limit was known.
			limit.Value = (l.jobs + 1) / 2
		}
		if limit.Host != host {
			limit.Host = ""
		}
		// A proxy may keep its connection after a crash. Losses that return after a recovery end that doubt.
		relapse := !limit.Recovered.IsZero() && limit.Recovered.Before(l.at)
		limit.Doubtful = limit.Doubtful && l.connected && !relapse
		limit.Fatal = max(limit.Fatal, l.jobs)
		limit.Lost, limit.Worker, limit.Recovered = l.at, l.worker, l.recovered
	}
	return limit
}

// sumLosses adds up the losses of each poll, and returns them oldest first.
func sumLosses(reports []Losses) []*loss {
	byPoll := map[uint64]*loss{}
	for _, report := range reports {
		for _, part := range report.List {
			l := cmp.Or(byPoll[part.GetPoll()], &loss{at: report.Reported.Add(-time.Duration(part.GetAgeNanos()))})
			byPoll[part.GetPoll()] = l
			l.worker = part.GetAddress()
			l.jobs += int(part.GetJobs())
			l.held = max(l.held, int(part.GetJobsHeld()))
			l.busy = max(l.busy, time.Duration(part.GetBusyNanos()))
			l.finished += int(part.GetFinishedBefore())
			l.repeated = l.repeated || part.GetRepeated()
			l.connected = l.connected || part.GetConnected()
			recovered := report.Reported.Add(-time.Duration(part.GetRecoveredNanos()))
			if part.RecoveredNanos != nil && (l.recovered.IsZero() || recovered.Before(l.recovered)) {
				l.recovered = recovered
			}
		}
	}
	return slices.SortedFunc(maps.Values(byPoll), func(a, b *loss) int { return a.at.Compare(b.at) })
}
