package crashes

import (
	"fmt"
	"testing"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// crash plays one life of a worker that dies with eight jobs, and returns the limit with which it started.
func crash(r *Registry, host string, now time.Time) uint32 {
	event := &nodev1.WorkerEvent{Kind: nodev1.WorkerEvent_KIND_ARRIVED, Connection: now.String(), Host: host, Slots: 8}
	limit := r.Observe(event, now).GetLimit()
	event.Kind = nodev1.WorkerEvent_KIND_LEFT
	for n := range 8 {
		event.Jobs = append(event.Jobs, &nodev1.HeldJob{Name: fmt.Sprint(host, n), Token: uint64(now.Unix())})
	}
	r.Observe(event, now)
	r.Observe(event, now) // A retry must not count as another crash.
	return limit
}

func TestCrashesAreLinkedAcrossTheLongestBackOff(t *testing.T) {
	for backOff, want := range map[time.Duration]uint32{6 * time.Minute: 2, 8 * time.Minute: 0} {
		var r Registry
		start := time.Now()
		if first, second := crash(&r, "a", start), crash(&r, "a", start.Add(backOff)); first != 0 || second != 0 {
			t.Errorf("the first two lives have the limits %d and %d", first, second)
		}
		if got := crash(&r, "b", start.Add(2*backOff)); got != 0 {
			t.Errorf("another host has the limit %d", got)
		}
		if got := crash(&r, "a", start.Add(2*backOff)); got != want {
			t.Errorf("with a back-off of %s the third life has the limit %d, want %d", backOff, got, want)
		}
	}
}

func TestRegistryIsBounded(t *testing.T) {
	var r Registry
	now := time.Now()
	for n := range connectionsMax + 10 {
		crash(&r, fmt.Sprint("host-", n), now)
	}
	if r.count != connectionsMax || len(r.hosts) != connectionsMax {
		t.Errorf("the registry has %d connections of %d hosts", r.count, len(r.hosts))
	}
	r.Crashing(now.Add(endedKept + time.Second))
	if r.count != 0 || len(r.hosts) != 0 {
		t.Errorf("%d connections of %d hosts have not expired", r.count, len(r.hosts))
	}
}

// A busy worker reconnects through two proxies in turn, and each time an idle one then comes through the other.
func TestJobsFromAnotherAddressDisproveACrash(t *testing.T) {
	var r Registry
	now, proxies := time.Now(), []string{"a", "b"}
	jobs := []*nodev1.HeldJob{{Name: "job", Token: 1}}
	for n := range 6 {
		observe := func(kind nodev1.WorkerEvent_Kind, worker, host string, jobs []*nodev1.HeldJob) {
			event := &nodev1.WorkerEvent{Kind: kind, Connection: fmt.Sprint(worker, n), Host: host, Slots: 8, Jobs: jobs}
			now = now.Add(time.Second)
			if history := r.Observe(event, now); kind == nodev1.WorkerEvent_KIND_ARRIVED && history != nil {
				t.Fatalf("in round %d the %s worker has the history %v", n, worker, history)
			}
		}
		observe(nodev1.WorkerEvent_KIND_ARRIVED, "busy", proxies[n%2], jobs)
		observe(nodev1.WorkerEvent_KIND_ARRIVED, "idle", proxies[(n+1)%2], nil)
		observe(nodev1.WorkerEvent_KIND_LEFT, "busy", proxies[n%2], jobs)
	}
}

// By default nginx opens a connection for each request. Four healthy workers poll through it, and each takes a job that
// it reports in its next poll.
func TestProxyThatEndsEachConnectionCausesNoLimit(t *testing.T) {
	var r Registry
	now := time.Now()
	var held [4][]*nodev1.HeldJob
	for n := range 4000 {
		now = now.Add(1250 * time.Millisecond)
		worker := n % len(held)
		event := &nodev1.WorkerEvent{
			Kind: nodev1.WorkerEvent_KIND_ARRIVED, Connection: fmt.Sprint(n), Host: "proxy", Slots: 8, Jobs: held[worker],
		}
		history := r.Observe(event, now)
		if proved := n >= 2*len(held); proved && (history != nil || len(r.Crashing(now)) > 0) {
			t.Fatalf("poll %d has the history %v, and the crashing workers are %v", n, history, r.Crashing(now))
		}
		if len(held[worker]) > 0 {
			held[worker] = nil
		} else {
			held[worker] = []*nodev1.HeldJob{{Name: "job", Token: uint64(n)}}
		}
		event.Kind = nodev1.WorkerEvent_KIND_LEFT
		event.Jobs = held[worker]
		r.Observe(event, now.Add(10*time.Millisecond))
	}
	// A worker that has the address later is judged again.
	now = now.Add(proxyKept + time.Minute)
	crash(&r, "proxy", now)
	crash(&r, "proxy", now.Add(time.Minute))
	if got := crash(&r, "proxy", now.Add(2*time.Minute)); got != 2 {
		t.Errorf("the third life has the limit %d, want 2", got)
	}
}

func TestWorkerThatHasChangedRoutersIsNoProxy(t *testing.T) {
	var r Registry
	now := time.Now()
	event := &nodev1.WorkerEvent{
		Kind: nodev1.WorkerEvent_KIND_ARRIVED, Connection: "first", Host: "a", Slots: 8,
		Jobs: []*nodev1.HeldJob{{Name: "job", Token: 1}},
	}
	r.Observe(event, now)
	now = now.Add(30 * time.Second)
	event.Kind = nodev1.WorkerEvent_KIND_LEFT
	r.Observe(event, now)
	event.Kind = nodev1.WorkerEvent_KIND_ARRIVED
	event.Connection = "second"
	r.Observe(event, now)
	crash(&r, "a", now.Add(time.Minute))
	crash(&r, "a", now.Add(2*time.Minute))
	if got := crash(&r, "a", now.Add(3*time.Minute)); got != 2 {
		t.Errorf("the third life has the limit %d, want 2", got)
	}
}
