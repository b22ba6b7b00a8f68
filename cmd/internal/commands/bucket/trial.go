package bucket

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// trialLargeBytes is the size of the largest objects that Skerry writes.
	trialLargeBytes = 16 << 20
	// A small request that takes longer than trialSlowAfter is reported as slow.
	trialSlowAfter = time.Second
	// Listings of Swift and COS may lag behind writes, so a listing is tried up to trialListAttempts times.
	trialListAttempts, trialListPause = 10, 500 * time.Millisecond
	trialCleanUpTimeout               = time.Minute
)

// These are the possible results of a step.
const (
	stepOK      = "ok"
	stepSlow    = "slow"
	stepFailed  = "failed"
	stepSkipped = "skipped"
	// stepUnsupported does not count as a failure: if a store has no conditional writes, nodes write the bucket's owner record unconditionally.
	stepUnsupported = "unsupported"
)

// trial tests each bucket operation that Skerry uses, below a new prefix.
type trial struct {
	Bucket string      `json:"bucket"`
	Prefix string      `json:"prefix"`
	Steps  []trialStep `json:"steps"`
	// Left lists the objects that may have been written and have not been deleted.
	Left []string `json:"left"`
	// Keeps lists the settings by which the bucket keeps deleted objects. They are no failure.
	Keeps []objects.Keeping `json:"keeps_deleted,omitempty"`

	store objects.Bucket
	// aborted is set after an error that all further steps would also get. Those steps are skipped.
	aborted bool
}

type trialStep struct {
	Operation string        `json:"operation"`
	Result    string        `json:"result"`
	Millis    int64         `json:"milliseconds"`
	Cause     objects.Cause `json:"cause,omitempty"`
	Error     string        `json:"error,omitempty"`
	Remedy    string        `json:"remedy,omitempty"`
}

func runTrial(ctx context.Context, store objects.Bucket) *trial {
	stem := "skerry-check-" + rand.Text()
	t := &trial{Bucket: store.String(), Prefix: stem + "/", Left: []string{}, store: store}
	a, b, c, content := t.Prefix+"a", t.Prefix+"b", t.Prefix+"c", []byte("written by skerry check bucket")
	step := func(operation string, possible bool, do func() error) bool {
		return t.step(operation, possible && !t.aborted && ctx.Err() == nil, trialSlowAfter, do)
	}
	lists := step("list", true, func() error { return t.lists(ctx, objects.ListOptions{Prefix: t.Prefix}) })
	step("read a missing object", true, func() error {
		_, err := store.Get(ctx, a, 1<<10)
		if errors.Is(err, objects.ErrNotFound) {
			return nil
		}
		return errorUnless(err, false, "reading an object that does not exist succeeded")
	})
	step("read the records", true, func() error {
		all, err := backup.ReadRecords(ctx, store)
		return cmp.Or(err, all.Damaged())
	})
	written := step("write", true, func() error { return t.wrote(a, store.Put(ctx, a, content)) })
	step("read", written, func() error {
		got, err := store.Get(ctx, a, 1<<10)
		return errorUnless(err, bytes.Equal(got, content), "the object does not hold what was written")
	})
	step("read a range", written, func() error {
		got, size, err := store.GetRange(ctx, a, -6, 6)
		return errorUnless(err, string(got) == "bucket" && size == int64(len(content)), "the range read returned the wrong bytes or size")
	})
	step("read attributes", written, func() error {
		got, err := store.Attributes(ctx, a)
		return errorUnless(err, got.Size == int64(len(content)), "the object's size differs from what was written")
	})
	both := t.step("write 16 MiB", written && !t.aborted && ctx.Err() == nil, time.Hour, func() error {
		return t.wrote(b, store.Put(ctx, b, make([]byte, trialLargeBytes)))
	})
	step("list from a name on", lists && both, func() error { return t.lists(ctx, objects.ListOptions{Prefix: t.Prefix, After: a}, b) })
	step("list directories", lists && written, func() error { return t.lists(ctx, objects.ListOptions{Prefix: stem, Delimited: true}, t.Prefix) })
	step("replace", written, func() error { return store.Put(ctx, a, content[:1]) })
	unsupported := false
	step("write if absent", written, func() error {
		err := store.PutIfAbsent(ctx, c, content)
		if unsupported = errors.Is(err, objects.ErrUnsupported); unsupported {
			return nil
		}
		return t.wrote(c, err)
	})
	if unsupported {
		t.Steps[len(t.Steps)-1].Result = stepUnsupported
	}
	// The delete step runs even after an interruption. It also runs if nothing was written, to detect a missing permission.
	t.step("delete", len(t.Left) > 0 || !t.aborted && ctx.Err() == nil, 2*trialSlowAfter, func() error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), trialCleanUpTimeout)
		defer cancel()
		return t.cleanUp(ctx, a, b, c)
	})
	if !t.aborted {
		t.Keeps = objects.Keeps(ctx, store)
	}
	return t
}

// step runs an operation, records its result, and reports whether it succeeded.
func (t *trial) step(operation string, possible bool, slowAfter time.Duration, do func() error) bool {
	if !possible {
		t.Steps = append(t.Steps, trialStep{Operation: operation, Result: stepSkipped})
		return false
	}
	began := time.Now()
	err := do()
	took := time.Since(began)
	step := trialStep{Operation: operation, Result: stepOK, Millis: took.Milliseconds()}
	switch {
	case err != nil:
		cause := objects.CauseOf(err)
		step.Result, step.Cause, step.Error, step.Remedy = stepFailed, cause, err.Error(), cause.Remedy()
		t.aborted = cause == objects.CauseSlow || cause != objects.CauseDenied && len(t.Steps) == 0
	case took > slowAfter:
		step.Result = stepSlow
	}
	t.Steps = append(t.Steps, step)
	return err == nil
}

// wrote takes the result of writing an object, and records the object for cleanup unless the write certainly failed. It returns the
// write's error unchanged.
func (t *trial) wrote(name string, err error) error {
	if err == nil || !errors.Is(err, objects.ErrRefused) && objects.CauseOf(err) != objects.CauseDenied {
		t.Left = append(t.Left, name)
	}
	return err
}

func (t *trial) cleanUp(ctx context.Context, names ...string) (fault error) {
	for _, name := range names {
		if err := t.store.Delete(ctx, name); err != nil && !errors.Is(err, objects.ErrNotFound) {
			fault = err
			continue
		}
		t.Left = slices.DeleteFunc(t.Left, func(left string) bool { return left == name })
	}
	return fault
}

func (t *trial) lists(ctx context.Context, options objects.ListOptions, want ...string) error {
	for look := 1; ; look++ {
		var got []string
		for entry, err := range t.store.List(ctx, options) {
			if err != nil {
				return err
			}
			got = append(got, entry.Name)
			if len(got) > len(want) {
				break
			}
		}
		if len(got) >= len(want) || look == trialListAttempts {
			return errorUnless(nil, slices.Equal(got, want), fmt.Sprintf("the list has %q instead of %q", got, want))
		}
		if !retry.Pause(ctx, trialListPause) {
			return ctx.Err()
		}
	}
}

// errorUnless returns err if it is not nil. Otherwise it checks the condition, and returns an error with the given text if that is false.
func errorUnless(err error, right bool, otherwise string) error {
	if err == nil && !right {
		return errors.New(otherwise)
	}
	return err
}
