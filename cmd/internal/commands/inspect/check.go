package inspect

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/flags"
	"github.com/skerrydb/skerry/cmd/internal/output"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

func setUpInspectCheck(set *flag.FlagSet) cli.Action {
	s := storeFlags(set)
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if len(args) > 0 {
			return flags.Usagef("unexpected argument %q", args[0])
		}
		return s.open(std, func(engine *kv.Engine) error {
			c := &checker{out: std.Out}
			c.store(ctx, engine)
			if err := ctx.Err(); err != nil {
				return err
			}
			c.log(s.dataDir)
			if c.faults == 0 {
				return nil
			}
			return fmt.Errorf("%s; in a cluster, start a node with an empty data directory, then run: skerry replace NODE; "+
				"for a single server, save what can be read: skerry backup -data-dir %s -to PLACE", output.Plural(c.faults, "fault"), s.dataDir)
		})
	}
}

// checker prints faults, and goes on after each: one damaged group must not hide the state of the others.
type checker struct {
	out    io.Writer
	faults uint64
}

// part runs one check, and prints its faults or that it found none.
func (c *checker) part(name string, check func(report func(error)) error) {
	before := c.faults
	report := func(fault error) {
		c.faults++
		fmt.Fprintf(c.out, "%s: %s\n", name, output.OneLine(fault.Error()))
	}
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
		c.part(fmt.Sprintf("group %d", group), func(report func(error)) error { return checkGroup(ctx, engine, group, report) })
	}
}

func checkGroup(ctx context.Context, engine *kv.Engine, group uint64, report func(error)) (err error) {
	defer kv.Unreadable(&err)
	db, err := engine.DB(group)
	if err != nil {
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
		for _, state := range states {
			if state.Err != nil {
				report(fmt.Errorf("group %d: %w", state.GroupID, state.Err))
			}
		}
		return err
	})
}
