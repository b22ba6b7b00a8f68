package kubernetes

import (
	"errors"
	"time"
)

// This file decides what a setup job may do, given the revisions of a StatefulSet.

const (
	// A pod that has been unready for brokenAfter is not just restarting.
	brokenAfter = 2 * time.Minute
	// releaseAnnotation identifies the values that a StatefulSet was last applied with.
	releaseAnnotation = "skerry/release"
)

var errWithdrawn = errors.New("another upgrade or a rollback has replaced this job's release, so the job ends unfinished")

// revisions is what a job has seen of a StatefulSet.
type revisions struct {
	// release is the job's own value of releaseAnnotation, and applied is set once the StatefulSet has had it.
	release string
	applied bool
	// target is the revision that pods are updated to.
	target string
	// worked has the revisions of which a pod was ready.
	worked map[string]bool
}

// follow returns nil if the StatefulSet is that of the job's release (invariant "Withdrawn means without effect").
func (r *revisions) follow(set statefulSet) error {
	release := set.Metadata.Annotations[releaseAnnotation]
	switch {
	case set.Status.ObservedGeneration < set.Metadata.Generation:
		return errors.New("the stateful set's controller has not seen the change yet")
	case r.release == "" || release == r.release:
		r.applied = true
	case r.applied:
		return errWithdrawn
	case release != "":
		return errors.New("the stateful set belongs to another upgrade than this job")
	case r.target != "" && r.target != set.Status.UpdateRevision: // Earlier charts have no annotation.
		return errWithdrawn
	}
	r.target = set.Status.UpdateRevision
	return nil
}

func (r *revisions) observe(pods map[string]pod) {
	for _, p := range pods {
		r.worked[p.revision()] = r.worked[p.revision()] || p.ready()
	}
}

// mayExchange reports whether an outdated pod that is not ready should make way for the target revision (invariant
// "A bad upgrade stops at one pod"). Such a pod may only be restarting, or lack a quorum.
func (r *revisions) mayExchange(p pod, pods map[string]pod, now time.Time) bool {
	if r.worked[r.target] {
		return true
	}
	tried, fails := false, false
	for _, other := range pods {
		if other.revision() == r.target {
			tried = true
			fails = fails || other.node().State.Running == nil
		}
	}
	changed := p.readiness().LastTransitionTime
	broken := now.Sub(changed) >= brokenAfter
	if r.worked[p.revision()] {
		// The working pods wait for this one before they stop, so it has to be the first that tries the target.
		return broken && !tried
	}
	// If no revision works, as after a wrong install, a pod of the target cannot become ready without the others.
	neverReady := changed.Sub(p.Status.StartTime) <= time.Second
	return !fails && (broken || neverReady)
}
