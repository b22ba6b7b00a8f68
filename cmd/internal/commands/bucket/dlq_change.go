package bucket

import (
	"context"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/change"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// dlqKeysMax is the largest number of keys on one command line.
const dlqKeysMax = 1000

// chosen validates the keys and the flag -all, which select the entries to change.
func chosen(keys []string, all bool) error {
	switch {
	case len(keys) > 0 && all:
		return flags.Usagef("name keys, or use -all, not both")
	case len(keys) > dlqKeysMax:
		return flags.Usagef("%d keys were given: want at most %d at a time", len(keys), dlqKeysMax)
	}
	for _, key := range keys {
		if !strings.HasPrefix(key, "dlq/") && !strings.HasPrefix(key, "dlq-rejected/") {
			return flags.Usagef("%q is not the key of a dead letter; see: skerry dlq list -rejected", key)
		}
	}
	return nil
}

// dlqChangeView is the result of a retry or purge. The order of its fields is part of the JSON output format.
type dlqChangeView struct {
	DryRun  bool           `json:"dry_run"`
	Entries uint64         `json:"entries"`
	Bytes   uint64         `json:"bytes,omitempty"`
	Faults  []dlqFaultView `json:"faults"`
	// Only skerry dlq retry sets these fields: the number of groups that are now scanning for dead letters, and the nodes that did
	// not respond.
	Groups uint32   `json:"groups_swept,omitempty"`
	Silent []string `json:"silent_nodes,omitempty"`
	operation.Preview
}

type dlqFaultView struct {
	Key   string `json:"key"`
	Error string `json:"error"`
}

// eachPage connects, and changes one page of dead letters after the other, until there is no next page.
func eachPage(c *client.Client, page func(admin adminv1.AdminServiceClient, after string) (next string, err error)) error {
	conn, err := c.Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	for after := ""; ; {
		if after, err = page(adminv1.NewAdminServiceClient(conn), after); err != nil || after == "" {
			return err
		}
	}
}

// add adds the outcome of one page.
func (v *dlqChangeView) add(entries uint64, faults []*nodev1.DLQFault) {
	v.Entries += entries
	v.Preview = operation.PreviewOf(v.DryRun, v.Entries > 0)
	for _, f := range faults {
		v.Faults = append(v.Faults, dlqFaultView{f.GetKey(), f.GetError()})
	}
}

func (v *dlqChangeView) err() error {
	switch {
	case len(v.Faults) > 0:
		return fmt.Errorf("failed to process %s", output.Plural(uint64(len(v.Faults)), "dead letter"))
	case len(v.Silent) > 0:
		return fmt.Errorf("%s did not answer: their groups' dead letters will be recovered at the next regular sweep", output.Plural(uint64(len(v.Silent)), "node"))
	}
	return nil
}

func (v *dlqChangeView) write(w io.Writer, lines ...string) error {
	parts := []func(io.Writer) error{output.Text(strings.Join(lines, "\n") + "\n")}
	if len(v.Faults) > 0 {
		table := output.NewGrid("KEY", "ERROR")
		for _, f := range v.Faults {
			table.Row(f.Key, output.OneLine(f.Error))
		}
		parts = append(parts, output.Titled("failed to process", table))
	}
	for _, node := range v.Silent {
		parts = append(parts, output.Textf("not swept: %s\n", output.Printable(output.OneLine(node))))
	}
	return output.WriteAll(w, parts...)
}

func setUpDLQRetry(set *flag.FlagSet) cli.Action {
	c := client.ChangeFlags(set)
	all := set.Bool("all", false, "move all rejected dead letters back into the queue")
	dry := set.Bool("dry-run", false, "show what would be moved, but change nothing")
	return func(ctx context.Context, std cli.Streams, keys []string) error {
		if err := chosen(keys, *all); err != nil {
			return err
		}
		view := dlqChangeView{DryRun: *dry, Faults: []dlqFaultView{}}
		err := eachPage(c, func(admin adminv1.AdminServiceClient, after string) (string, error) {
			answer, err := client.Call(ctx, c, admin.RetryDLQ, &adminv1.RetryDLQRequest{
				Retry: &nodev1.RetryDLQRequest{Keys: keys, All: *all, After: after, DryRun: *dry},
			})
			view.add(answer.GetOutcome().GetMoved(), answer.GetOutcome().GetFaults())
			view.Groups, view.Silent = answer.GetGroups(), answer.GetSilentNodes()
			return answer.GetOutcome().GetNext(), err
		})
		if err != nil {
			return err
		}
		return client.Show(std, c, view, func(w io.Writer) error {
			if *dry {
				return view.write(w, fmt.Sprintf("would move %s back into the queue", output.Plural(view.Entries, "dead letter")))
			}
			return view.write(w, fmt.Sprintf("moved %s back into the queue", output.Plural(view.Entries, "dead letter")),
				fmt.Sprintf("the queue is now being scanned by %s; see: skerry dlq list", output.Plural(uint64(view.Groups), "group")))
		}, view.err())
	}
}

func setUpDLQTakeOver(set *flag.FlagSet) cli.Action {
	ch := change.Flags(set)
	afresh := set.Bool("afresh", false, "start without the blocks that are in the bucket but not in the index, and end doctor's warning about them")
	return cli.NoArgs(func(ctx context.Context, std cli.Streams) error {
		return ch.RunOnState(ctx, std, func(state clusterstate.State) (*change.Plan, error) {
			// A cluster with data format 1 rejects the take-over request, and normally has no need for it. But if the bucket's owner
			// record keeps such a cluster from using the bucket, send the request anyway, so that the user sees the rejection.
			held := slices.ContainsFunc(state.GetNodes(), func(n *nodev1.NodeLiveness) bool { return n.GetReport().GetBucket() != nil })
			if !state.GetMap().GetCluster().Supports(clusterv1.FeatureTakeOver) && !held {
				return &change.Plan{Nothing: "the cluster has taken over its bucket already"}, nil
			}
			owns := state.GetMap().GetCluster().GetTakenOverAt() != 0 && !held && !*afresh
			return &change.Plan{InEffect: owns, Action: func(request *nodev1.OperateRequest) {
				request.Afresh = *afresh
				request.Action = &nodev1.OperateRequest_TakeOver{TakeOver: &raftlogv1.TakeOver{}}
			}}, nil
		})
	})
}

func setUpDLQPurge(set *flag.FlagSet) cli.Action {
	c := client.ChangeFlags(set)
	all := set.Bool("all", false, "delete all rejected dead letters")
	dry := set.Bool("dry-run", false, "show what would be deleted, but change nothing")
	sure := set.String("confirm", "", "`WORD` confirm the deletion by passing -confirm purge")
	return func(ctx context.Context, std cli.Streams, keys []string) error {
		if err := chosen(keys, *all); err != nil {
			return err
		}
		if len(keys) == 0 && !*all {
			return flags.Usagef("name keys of rejected dead letters, or use -all; see: skerry dlq list -rejected")
		}
		if *sure != "purge" && !*dry {
			return flags.Usagef("this cannot be undone: check with -dry-run first, then add -confirm purge")
		}
		view := dlqChangeView{DryRun: *dry, Faults: []dlqFaultView{}}
		err := eachPage(c, func(admin adminv1.AdminServiceClient, after string) (string, error) {
			answer, err := client.Call(ctx, c, admin.PurgeDLQ, &adminv1.PurgeDLQRequest{
				Purge: &nodev1.PurgeDLQRequest{Keys: keys, All: *all, After: after, DryRun: *dry},
			})
			view.add(answer.GetOutcome().GetDeleted(), answer.GetOutcome().GetFaults())
			view.Bytes += answer.GetOutcome().GetBytes()
			return answer.GetOutcome().GetNext(), err
		})
		if err != nil {
			return err
		}
		return client.Show(std, c, view, func(w io.Writer) error {
			verb := "deleted"
			if *dry {
				verb = "would delete"
			}
			return view.write(w, fmt.Sprintf("%s %s with %s", verb, output.Plural(view.Entries, "rejected dead letter"), output.Size(view.Bytes)))
		}, view.err())
	}
}
