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
