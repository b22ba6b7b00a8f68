package cluster

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/change"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func isolateCommand() cli.Command {
	return cli.Command{
		Name: "tenants isolate", Args: "TENANT", Summary: "give a tenant a group of its own",
		Advises: true,
		Detail: `The tenant's blocks move to a new group while adds and queries go on. Rebalances leave that group
alone. The tenant still shares the nodes, and the groups with streams. After an interruption,
repeat the command. To find heavy tenants: skerry tenants -load

` + change.Help,
		Setup: setUpIsolate,
	}
}

func setUpIsolate(set *flag.FlagSet) cli.Action {
	ch := change.Flags(set)
	undo := set.Bool("undo", false, "move the tenant back to a shared group, and remove its own")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if len(args) != 1 || args[0] == "" {
			return flags.Usagef("give one tenant")
		}
		return ch.RunOnState(ctx, std, func(state clusterstate.State) (*change.Plan, error) {
			if *undo {
				return planSharing(state, args[0])
			}
			format := state.GetMap().GetCluster().FormatOrFirst()
			return planIsolation(args[0]), clusterv1.NeedsFormat("isolating a tenant", clusterv1.FeatureIsolation.Format(), format)
		})
	}
}

func planIsolation(tenant string) *change.Plan {
	plan := &change.Plan{Watch: "skerry rebalance status", Long: true}
	plan.Action = func(request *nodev1.OperateRequest) {
		request.Action = &nodev1.OperateRequest_IsolateTenant{IsolateTenant: tenant}
	}
	plan.Left = func(state clusterstate.State, response *nodev1.OperateResponse) (string, error) {
		_, isolated := state.GetMap().GroupsOf(tenant)
		if r := state.GetRebalance().GetRebalance(); isolated && (!r.Open() || r.GetId() != response.GetRebalanceId()) {
			return "", nil
		}
		left, err := rebalanceLeft(state, response)
		if left == "" && err == nil {
			err = errors.New("another change has moved the tenant or removed its group meanwhile: repeat the command")
		}
		return left, err
	}
	return plan
}

// planSharing undoes an isolation, by removing the tenant's group.
func planSharing(state clusterstate.State, tenant string) (*change.Plan, error) {
	for _, g := range slices.Backward(state.GetMap().GetGroups()) {
		if g.GetTenant() == tenant {
			return planRemoval(state, g.GetGroupId(), false)
		}
	}
	return nil, fmt.Errorf("tenant %q has no group of its own; see: skerry groups", tenant)
}
