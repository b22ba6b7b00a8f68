package inspect

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/internal/shell"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

func setUpInspectCheck(set *flag.FlagSet) cli.Action {
	s := storeFlags(set)
	return cli.NoArgs(func(ctx context.Context, std cli.Streams) error {
		return s.open(std, func(engine *kv.Engine) error {
			c := &checker{out: std.Out, applied: map[uint64]uint64{}}
			c.store(ctx, engine)
			if err := ctx.Err(); err != nil {
				return err
			}
			c.log(s.dataDir)
			if c.faults == 0 {
				return nil
			}
			return fmt.Errorf("%s; in a cluster, start a node with an empty data directory, then run: skerry replace NODE; "+
				"for a single server, save what can be read: %s", output.Plural(c.faults, "fault"), shell.Command("backup -data-dir ? -to LOCATION", s.dataDir))
		})
	})
}

// checker prints the errors that it finds. It continues after each one, so that one damaged group does not hide the state of the
// others.
type checker struct {
	out    io.Writer
	faults uint64
	// applied holds, for each group, the index of the last log entry that the store has applied.
	applied map[uint64]uint64
}

// reporter returns a function that counts errors and prints them under the given name.
func (c *checker) reporter(name string) func(error) {
	return func(fault error) {
		c.faults++
		fmt.Fprintf(c.out, "%s: %s\n", name, output.OneLine(fault.Error()))
	}
}

// part runs one check, and prints its errors or "ok".
func (c *checker) part(name string, check func(report func(error)) error) {
	before, report := c.faults, c.reporter(name)
	if err := check(report); err != nil {
		report(err)
	}
	if c.faults == before {
		fmt.Fprintf(c.out, "%s: ok\n", name)
	}
}

func (c *checker) store(ctx context.Context, engine *kv.Engine) {
	groups, err := engine.Namespaces()
	if err != nil {
		c.part("store", func(func(error)) error { return err })
	}
	for _, group := range groups {
		if ctx.Err() != nil {
			return
		}
		c.part(fmt.Sprintf("group %d", group), func(report func(error)) error { return c.group(ctx, engine, group, report) })
	}
	report := c.reporter("store")
	if err := engine.CheckFiles(ctx, report); err != nil && ctx.Err() == nil {
		report(err)
	}
}

func (c *checker) group(ctx context.Context, engine *kv.Engine, group uint64, report func(error)) (err error) {
	defer kv.Unreadable(&err)
	db, err := engine.DB(group)
	if err != nil {
		return err
	}
	if c.applied[group], err = statemachine.NewData(db, statemachine.NewCache(0)).Open(nil); err != nil {
		return err
	}
	return db.View(func(tx *kv.Tx) error {
		for fault := range tx.Check() {
			report(fault)
		}
		return statemachine.Check(ctx, tx, report)
	})
}

func (c *checker) log(dataDir string) {
	states, err := shardgroup.CheckLog(dataDir)
	if errors.Is(err, fs.ErrNotExist) && len(states) == 0 {
		fmt.Fprintln(c.out, "Raft log: there is none") // the directory may be a copy of the store alone
		return
	}
	c.part("Raft log", func(report func(error)) error {
		last := map[uint64]uint64{}
		for _, state := range states {
			last[state.GroupID] = max(last[state.GroupID], state.Last)
			if state.Err != nil {
				report(fmt.Errorf("group %d: %w", state.GroupID, state.Err))
				delete(c.applied, state.GroupID)
			}
		}
		if err != nil {
			return err
		}
		// A log that ends before the applied index has lost entries. Check for this, because some corruption makes Pebble drop files
		// without an error.
		for _, group := range slices.Sorted(maps.Keys(c.applied)) {
			if c.applied[group] > last[group] {
				report(fmt.Errorf("group %d: the log ends at entry %d, but the store holds data up to entry %d", group, last[group], c.applied[group]))
			}
		}
		return nil
	})
}
