package suite

import (
	"context"
	"errors"
	"time"

	"github.com/skerrydb/skerry/bench/local"
	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/bench/scenario"
)

// backups measures backups, a comparison of replicas, and a restore of the last backup. It then checks that no data was lost.
func (b *bed) backups() error {
	both, err := b.newBeside(nil)
	if err != nil {
		return err
	}
	var saved local.Saved
	backUp := func(folder string) func(context.Context) error {
		return func(ctx context.Context) (err error) {
			saved, err = b.cluster.Backup(ctx, folder)
			return err
		}
	}
	for _, s := range []struct {
		name string
		// runs is the name for the results of the callers that add and query during the step. If it is empty, the step has no such callers.
		runs string
		do   func(context.Context) error
	}{
		{"backup", "", backUp("first")},
		{"backup beside calls", "saving", backUp("second")},
		{"comparison beside calls", "comparing", b.cluster.Compare},
		{"next backup", "", backUp("second")},
		{"restore", "", func(ctx context.Context) error { return b.cluster.Restore(ctx, "second") }},
	} {
		if s.runs != "" {
			b.say("calls alone")
			if err := both.together(b.ctx, both.groups, both.still, "", map[string]uint64{}); err != nil {
				return err
			}
		}
		if err := b.step(s.name, func() (map[string]uint64, error) {
			began, details := time.Now(), map[string]uint64{}
			saved.StoredBytes = 0
			err := both.during(s.runs, details, s.do)
			details["per_second_bytes"] = uint64(float64(saved.Bytes) / time.Since(began).Seconds())
			if saved.StoredBytes > 0 {
				details["rows_bytes"], details["stored_bytes"], details["new_bytes"] = saved.Bytes, saved.StoredBytes, saved.NewBytes
			}
			return details, err
		}); err != nil {
			return err
		}
	}
	b.say("check of all blocks")
	return errors.Join(both.note(b.Size.Blocks), b.connect(b.cluster.Addresses()), b.session.CheckBytes(b.ctx))
}

// during runs the given function. If a name is given, callers add and query at the same time, and their results are recorded under
// that name.
func (b *beside) during(name string, details map[string]uint64, do func(context.Context) error) error {
	if name == "" {
		return do(b.ctx)
	}
	done := make([]scenario.GroupDone, len(b.groups))
	err := b.while(done, "", details, do)
	for i, of := range b.names() {
		err = errors.Join(err, b.noteRun(result.Run{Scenario: name + " " + of, Blocks: b.Size.Blocks, Beside: name, Baseline: "still " + of}, i, &done[i]))
	}
	return err
}
