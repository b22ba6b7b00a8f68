package cluster

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/change"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func checkReplicasCommand() cli.Command {
	return cli.Command{
		Name: "check replicas", Summary: "compare the replicas of each group, row by row", Setup: setUpCheckReplicas,
		Detail: `The cluster compares replicas periodically (skerry settings: compare-every), and replaces a
replica that differs from the majority. This command starts a comparison now, and waits for it.
A group is compared only when all its replicas are available. The exit code is 1 if replicas
differ or are unreadable, and 3 after -wait-timeout.
`,
	}
}

// comparisonView is a group's last comparison. The order of its fields is part of the JSON output format.
type comparisonView struct {
	Group       uint64                  `json:"group_id"`
	At          time.Time               `json:"at,omitzero"`
	Entry       uint64                  `json:"log_entry"`
	Replicas    uint32                  `json:"replicas"`
	Bytes       uint64                  `json:"bytes"`
	WorkSeconds float64                 `json:"work_seconds"`
	Majority    bool                    `json:"majority_agrees"`
	Differences []*clusterv1.Difference `json:"differences,omitempty"`
	Replaced    []*clusterv1.Difference `json:"replaced,omitempty"`
}

func setUpCheckReplicas(set *flag.FlagSet) cli.Action {
	ch := change.WaitFlags(set, time.Hour, client.FormatCSV)
	last := set.Bool("last", false, "only show the last comparisons")
	return ch.Client.Connected(func(ctx context.Context, std cli.Streams, conn *grpc.ClientConn) error {
		state, err := clusterstate.Ask(ctx, ch.Client, conn)
		if err == nil && !*last {
			state, err = compare(ch, &change.Asker{Context: ctx, Client: ch.Client, Conn: conn}, std, state)
		}
		if err != nil {
			return err
		}
		return writeComparisons(std, ch.Client, state.GetMap().GetGroups())
	})
}

// compare requests a new comparison in every group, waits for all of them, and returns the resulting state.
func compare(ch *change.Runner, ask *change.Asker, std cli.Streams, state clusterstate.State) (clusterstate.State, error) {
	cluster := state.GetMap().GetCluster()
	if err := clusterv1.NeedsFormat("comparing replicas", clusterv1.FeatureComparisons.Format(), cluster.FormatOrFirst()); err != nil {
		return state, err
	}
	round := cluster.GetComparisons() + 1
	w := &change.Plan{
		Watch: "skerry check replicas -last", Long: true,
		Action: func(r *nodev1.OperateRequest) {
			r.Action = &nodev1.OperateRequest_AskComparisons{AskComparisons: round}
		},
		Left: func(now clusterstate.State, _ *nodev1.OperateResponse) (string, error) {
			var left []uint64
			for _, g := range now.GetMap().GetGroups() {
				if g.GetComparison().GetRound() < round {
					left = append(left, g.GetGroupId())
				}
			}
			state = now
			if len(left) == 0 {
				return "", nil
			}
			return "not compared yet (all replicas must be available): " + nodev1.GroupNames(left), nil
		},
	}
	answer, err := ch.Operate(ask, w)
	if err == nil {
		err = ch.Await(ask, std, w, answer)
	}
	return state, err
}

func writeComparisons(std cli.Streams, c *client.Client, groups []*clusterv1.Group) error {
	var views []comparisonView
	var fault error
	rows := output.NewGrid("GROUP", "AGE", "LOG ENTRY", "REPLICAS", "EACH READ", "WORK", "RESULT")
	for _, g := range groups {
		last := g.GetComparison()
		if last == nil {
			views = append(views, comparisonView{Group: g.GetGroupId()})
			rows.Row(g.GetGroupId(), "", "", "", "", "", "never compared")
			continue
		}
		at, work, result := time.Unix(0, last.GetAt()).UTC(), time.Duration(last.GetWork()), "agree"
		if placement.OnlyUnreadable(last.GetDifferences()) {
			result = "UNREADABLE: " + clusterv1.DescribeDifferences(last.GetDifferences())
			fault = cmp.Or(fault, errors.New("a replica is unreadable: see: skerry doctor"))
		} else if len(last.GetDifferences()) > 0 {
			result, fault = "DIFFER: "+clusterv1.DescribeDifferences(last.GetDifferences()), errors.New("replicas differ: see: skerry doctor")
		} else if len(last.GetReplaced()) > 0 {
			result = fmt.Sprint("agree; replaced: ", clusterv1.DescribeDifferences(last.GetReplaced()))
		}
		views = append(views, comparisonView{
			g.GetGroupId(), at, last.GetIndex(), last.GetReplicas(), last.GetBytes(), work.Seconds(), last.GetMajority(), last.GetDifferences(), last.GetReplaced(),
		})
		rows.Row(g.GetGroupId(), output.Span(time.Since(at)), last.GetIndex(), last.GetReplicas(), output.Bytes(last.GetBytes()),
			work.Round(time.Millisecond), result)
	}
	return client.Show(std, c, views, rows.Write, fault)
}
