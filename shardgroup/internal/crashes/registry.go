// Package crashes recognises compaction-workers that keep crashing, and decides how many jobs they get. See DESIGN.md.
package crashes

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// RelaxAfter is the time without a crash after which a limit doubles. Kubernetes forgets a container's back-off
	// after the same time, so a doubling that proves too much costs only one quick restart.
	RelaxAfter = 10 * time.Minute
	// An ended connection waits endedKept for its successor, because Kubernetes' back-off grows to five minutes.
	endedKept = 7 * time.Minute
	// An open connection is forgotten after openKept without an event. Routers send none for healthy workers.
	openKept = time.Minute
	// A worker that merely reconnects does so within reconnectTime, which is the length of a job's lease.
	reconnectTime = 15 * time.Second
	// A connection that ends within briefLife has served one poll. If its worker lives on, the host is a proxy that ends
	// each connection, and no end from there counts as a crash for proxyKept.
	briefLife, proxyKept = time.Second, time.Hour
	// connectionsMax bounds the registry. Further workers are served, but get no limit.
	connectionsMax = 10_000
	// listedMax bounds the workers in a node's report.
	listedMax = 10
)

// Registry links each worker's connections, through whichever routers they go. The zero value is ready for use, and
// is safe for concurrent use.
type Registry struct {
	mu sync.Mutex
	// hosts holds the connections by host and id.
	hosts map[string]map[string]*connection
	count int
	// lastHost says from where each job was last reported, because a worker can come through several proxies.
	lastHost map[job]string
	// proxies says when each host has last proved to be a proxy that ends connections.
	proxies map[string]time.Time
	pruned  time.Time
}

type job struct {
	name  string
	token uint64
}

// connection is one connection of a worker to a router.
type connection struct {
	id, host string
	slots    uint32
	jobs     map[job]bool
	done     uint64
	// arrived and seen are the times of the first and the last event.
	arrived, seen time.Time
	ended         bool
	// proxied is set if the connection's end says nothing about its worker.
	proxied bool

	// history is replaced but never changed, because responses refer to it. It is nil for a healthy worker.
	history *nodev1.CrashHistory
	// calmSince is when the history last changed.
	calmSince time.Time
	// crashed is the connection whose end this one took for its own crash. A report of its jobs disproves that.
	crashed *connection
}

// Observe records an event, and returns the worker's history, or nil if it has none. After KIND_LEFT that is the
// history which the worker will have if it has crashed. Repeating an event changes nothing.
func (r *Registry) Observe(event *nodev1.WorkerEvent, now time.Time) *nodev1.CrashHistory {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.pruned) >= openKept {
		r.prune(now)
	}
	c, known := r.hosts[event.GetHost()][event.GetConnection()]
	if !known {
		if r.count >= connectionsMax {
			return nil
		}
		c = r.add(event, now)
	}
	if c.ended {
		return c.afterCrash()
	}
	c.update(event, now)
	defer r.noteHost(c)
	switch event.GetKind() {
	case nodev1.WorkerEvent_KIND_ARRIVED:
		if !known {
			r.link(c, now)
		}
	case nodev1.WorkerEvent_KIND_LEFT:
		if r.holder(c) != nil { // The worker has gone to another router.
			r.remove(c)
			return nil
		}
		c.ended = true
		return c.afterCrash()
	case nodev1.WorkerEvent_KIND_STOPPED:
		// The connection stays, so that its successor is not taken for that of a crashed worker at the same address.
		c.ended = true
		c.jobs = nil
		c.history = nil
	case nodev1.WorkerEvent_KIND_SHARED:
		r.remove(c)
		return nil
	}
	return c.history
}

func (r *Registry) add(event *nodev1.WorkerEvent, now time.Time) *connection {
	c := &connection{id: event.GetConnection(), host: event.GetHost(), history: event.GetHistory(), calmSince: now}
	c.arrived = now
	_, c.proxied = r.proxies[c.host]
	if r.hosts == nil {
		r.hosts = map[string]map[string]*connection{}
	}
	if r.hosts[c.host] == nil {
		r.hosts[c.host] = map[string]*connection{}
	}
	r.hosts[c.host][c.id] = c
	r.count++
	return c
}

func (r *Registry) remove(c *connection) {
	delete(r.hosts[c.host], c.id)
	if len(r.hosts[c.host]) == 0 {
		delete(r.hosts, c.host)
	}
	r.count--
}

func (r *Registry) prune(now time.Time) {
	r.pruned = now
	r.lastHost = map[job]string{}
	maps.DeleteFunc(r.proxies, func(_ string, proved time.Time) bool { return now.Sub(proved) > proxyKept })
	for _, connections := range r.hosts {
		for _, c := range connections {
			if c.expired(now) {
				r.remove(c)
				continue
			}
			r.noteHost(c)
			if c.crashed != nil {
				r.noteHost(c.crashed)
			}
		}
	}
}

// link gives a new connection the history of the worker's previous one.
func (r *Registry) link(c *connection, now time.Time) {
	if len(c.jobs) > 0 {
		if before := r.reclaim(c); before != nil {
			c.history = before.history
			c.calmSince = before.calmSince
			if before.ended && before.seen.Sub(before.arrived) < briefLife {
				r.noteProxy(before.host, now)
				c.history = nil
			}
		}
		return
	}
	before := r.lastEnded(c, now)
	if before == nil {
		return
	}
	r.remove(before)
	c.history = before.history
	c.calmSince = before.calmSince
	if len(before.jobs) > 0 {
		c.history = before.afterCrash()
		c.calmSince = now
		c.crashed = before
		before.crashed = nil // Otherwise a loop of crashes would keep all its connections in memory.
	}
}

// noteProxy forgets the crashes that were inferred from the ends of a host's connections.
func (r *Registry) noteProxy(host string, now time.Time) {
	if r.proxies == nil {
		r.proxies = map[string]time.Time{}
	}
	if _, known := r.proxies[host]; known || len(r.proxies) < connectionsMax {
		r.proxies[host] = now
	}
	for _, c := range r.hosts[host] {
		c.proxied = true
		c.history = nil
	}
}

// reclaim removes and returns the connection on which a worker got the jobs that it reports on a new one.
func (r *Registry) reclaim(c *connection) *connection {
	if before := r.holder(c); before != nil {
		r.remove(before)
		return before
	}
	for _, other := range r.near(c) {
		if before := other.crashed; before != nil && before.sharesJob(c) {
			other.crashed = nil
			other.history = nil
			return before
		}
	}
	return nil
}

// near returns the connections of the hosts that have reported any of a connection's jobs.
func (r *Registry) near(c *connection) (found []*connection) {
	hosts := map[string]bool{c.host: true}
	for j := range c.jobs {
		hosts[r.lastHost[j]] = true
	}
	for host := range hosts {
		found = slices.AppendSeq(found, maps.Values(r.hosts[host]))
	}
	return found
}

func (r *Registry) noteHost(c *connection) {
	for j := range c.jobs {
		r.lastHost[j] = c.host
	}
}

// holder returns another connection that has one of a connection's jobs, or nil.
func (r *Registry) holder(c *connection) *connection {
	for _, other := range r.near(c) {
		if other != c && other.sharesJob(c) {
			return other
		}
	}
	return nil
}

// lastEnded returns the connection that has ended last among those with the same host and slots, or nil.
func (r *Registry) lastEnded(c *connection, now time.Time) (last *connection) {
	for _, other := range r.hosts[c.host] {
		if !other.ended || other.slots != c.slots || other.expired(now) {
			continue
		}
		if last == nil || other.seen.After(last.seen) {
			last = other
		}
	}
	return last
}

// Crashing lists some of the workers that have a limit, including those that have yet to restart.
func (r *Registry) Crashing(now time.Time) (all []*nodev1.CrashingWorker) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.prune(now)
	for _, host := range slices.Sorted(maps.Keys(r.hosts)) {
		for _, c := range r.hosts[host] {
			history := c.history
			if c.ended && now.Sub(c.seen) > reconnectTime {
				history = c.afterCrash()
			}
			if history.GetLimit() > 0 {
				all = append(all, &nodev1.CrashingWorker{Host: host, Slots: c.slots, History: history})
			}
		}
	}
	slices.SortStableFunc(all, func(a, b *nodev1.CrashingWorker) int {
		return cmp.Compare(a.History.Limit, b.History.Limit)
	})
	return all[:min(len(all), listedMax)]
}

func (c *connection) expired(now time.Time) bool {
	if c.ended {
		return now.Sub(c.seen) > endedKept
	}
	return now.Sub(c.seen) > openKept
}

func (c *connection) sharesJob(other *connection) bool {
	for j := range c.jobs {
		if other.jobs[j] {
			return true
		}
	}
	return false
}

func (c *connection) update(event *nodev1.WorkerEvent, now time.Time) {
	c.seen = now
	c.slots = event.GetSlots()
	c.done = event.GetJobsDone()
	c.jobs = map[job]bool{}
	for _, held := range event.GetJobs() {
		c.jobs[job{held.GetName(), held.GetToken()}] = true
	}
	if c.history == nil || now.Sub(c.calmSince) < RelaxAfter {
		return
	}
	c.calmSince = now
	if limit := c.history.Limit; limit == 0 || limit >= c.slots {
		c.history = nil
	} else {
		c.history = proto.CloneOf(c.history)
		c.history.Limit = min(2*limit, c.slots)
	}
}

// afterCrash returns the history that a worker has if the end of its connection was a crash.
//
// One crash looks like an eviction, and two look like two evictions if the worker made progress before each. So only
// the next one sets a limit, which is a quarter of the jobs because it also counts the crashes before it.
func (c *connection) afterCrash() *nodev1.CrashHistory {
	held := uint32(len(c.jobs))
	if held == 0 || c.proxied {
		return c.history
	}
	next := &nodev1.CrashHistory{
		Crashes: c.history.GetCrashes() + 1, EarlyCrashes: c.history.GetEarlyCrashes(), JobsHeld: held,
	}
	if c.done < uint64(held) {
		next.EarlyCrashes++
	}
	if c.history.GetLimit() > 0 {
		next.Limit = (min(held, c.history.Limit) + 1) / 2
	} else if next.Crashes+next.EarlyCrashes >= 3 {
		next.Limit = (held + 3) / 4
	}
	return next
}
