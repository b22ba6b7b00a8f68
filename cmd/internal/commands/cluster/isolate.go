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
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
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
		return ch.Run(ctx, std, func(ask *change.Asker) (*change.Plan, error) {
			state, err := ask.Cluster()
			if err != nil {
				return nil, err
			}
			if *undo {
				return planSharing(ask, state, args[0])
			}
			format := state.GetMap().GetCluster().FormatOrFirst()
			return planIsolation(state, args[0]), clusterv1.NeedsFormat("isolating a tenant", clusterv1.FeatureIsolation.Format(), format)
		})
	}
}

func planIsolation(state clusterstate.State, tenant string) *change.Plan {
	_, isolated := state.GetMap().GroupsOf(tenant)
	own, last := state.GetMap().ReservedFor(tenant).GetGroupId(), state.GetRebalance().GetRebalance()
	moving := last.Open() && slices.ContainsFunc(last.GetMoves(), func(m *clusterv1.PlannedMove) bool { return m.GetToGroup() == own })
	plan := &change.Plan{Watch: "skerry rebalance status", Long: true, InEffect: isolated || moving}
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
func planSharing(ask *change.Asker, state clusterstate.State, tenant string) (*change.Plan, error) {
	for _, g := range slices.Backward(state.GetMap().GetGroups()) {
		if g.GetTenant() == tenant {
			return planRemoval(state, g.GetGroupId(), false)
		}
	}
	// A removed group leaves no trace, so only the tenant's data tells a repeated undo from a mistyped name.
	tenants := metastorev1.NewTenantServiceClient(ask.Conn)
	listed, err := client.Call(ask.Context, ask.Client, tenants.GetTenants, &metastorev1.GetTenantsRequest{})
	if err != nil || !slices.Contains(listed.GetTenantIds(), tenant) {
		return nil, fmt.Errorf("tenant %q has no group of its own; see: skerry groups", tenant)
	}
	return &change.Plan{Nothing: fmt.Sprintf("tenant %q shares its groups already", tenant)}, nil
}
