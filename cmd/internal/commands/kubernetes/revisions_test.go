package kubernetes

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

// podOf makes a pod from REVISION:STATE. A starting pod has never been ready.
func podOf(text string, now time.Time) (p pod) {
	revision, state, _ := strings.Cut(text, ":")
	p.Metadata.Labels = map[string]string{"controller-revision-hash": revision}
	p.Status.StartTime = now.Add(-24 * time.Hour)
	ready, node := condition{"Ready", "False", now.Add(-time.Minute)}, containerStatus{Name: nodeContainer}
	switch state {
	case "ready":
		ready.Status = "True"
	case "starting":
		p.Status.StartTime = ready.LastTransitionTime
	case "broken":
		ready.LastTransitionTime = now.Add(-time.Hour)
	}
	if state != "crashed" && state != "broken" {
		node.State.Running = &struct{}{}
	}
	p.Status.Conditions = []condition{ready}
	p.Status.ContainerStatuses = []containerStatus{node}
	return p
}

func TestBadUpgradeStopsAtOnePod(t *testing.T) {
	// The decision is about the first pod.
	for scene, want := range map[string]bool{
		"old:crashed old:ready new:crashed":      false,
		"old:broken old:ready new:starting":      false,
		"old:starting old:ready new:starting":    false,
		"old:unready old:crashed new:starting":   false,
		"old:broken old:broken new:crashed":      false,
		"old:crashed old:ready old:ready":        false,
		"old:broken old:ready old:ready":         true,
		"old:crashed old:ready new:ready":        true,
		"bad:starting old:ready old:ready":       true,
		"bad:starting bad:starting new:starting": true,
		"old:broken old:broken new:starting":     true,
	} {
		r, pods, now := revisions{target: "new", worked: map[string]bool{}}, map[string]pod{}, time.Now()
		for i, text := range strings.Fields(scene) {
			pods[fmt.Sprint(i)] = podOf(text, now)
		}
		r.observe(pods)
		if got := r.mayExchange(pods["0"], pods, now); got != want {
			t.Errorf("%s: the first pod is exchanged: %t", scene, got)
		}
	}
}

func TestWorkingRevisionIsRememberedThroughAnOutage(t *testing.T) {
	r, now := revisions{target: "new", worked: map[string]bool{}}, time.Now()
	r.observe(map[string]pod{"0": podOf("old:ready", now)})
	pods := map[string]pod{"0": podOf("old:broken", now), "1": podOf("new:starting", now)}
	r.observe(pods)
	if r.mayExchange(pods["0"], pods, now) {
		t.Error("a pod that has worked is exchanged for a revision that has never been ready")
	}
}

func TestWithdrawnJobEnds(t *testing.T) {
	// Each word has the release and the revision of the StatefulSet at one poll.
	for history, want := range map[string]string{
		"own:1 own:2": "works", "other:1": "waits", "other:1 own:2": "works",
		"own:1 other:1": "ends", "own:1 :1": "ends", ":1 :2": "ends",
	} {
		r, got := revisions{release: "own"}, ""
		for _, word := range strings.Fields(history) {
			var set statefulSet
			release, revision, _ := strings.Cut(word, ":")
			set.Metadata.Annotations = map[string]string{releaseAnnotation: release}
			set.Status.UpdateRevision = revision
			switch err := r.follow(set); {
			case err == nil:
				got = "works"
			case errors.Is(err, errWithdrawn) && final(err):
				got = "ends"
			default:
				got = "waits"
			}
		}
		if got != want {
			t.Errorf("after %s the job %s, want: it %s", history, got, want)
		}
	}
}
