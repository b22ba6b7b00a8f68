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
		Detail: `The tenant's blocks move to a new group while writes and queries go on. Rebalances leave that group
alone. The tenant still shares the nodes, and the stream groups. After an interruption,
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

func moveTenantCommand() cli.Command {
	return cli.Command{
		Name: "tenants move", Args: "TENANT", Summary: "move a tenant to another group",
		Advises: true,
		Detail: `A rebalance moves the tenant's compacted blocks, while writes and queries go on. Its newest data stays in the
stream groups. After an interruption, repeat the command. A later rebalance may move the tenant
again, unless it is isolated. To see where it is: skerry ranges -tenant TENANT

` + change.Help,
		Setup: setUpMoveTenant,
	}
}

func setUpMoveTenant(set *flag.FlagSet) cli.Action {
	ch := change.Flags(set)
	to := set.Uint64("to", 0, "`GROUP` the group that gets the tenant; see: skerry groups")
	set.Lookup("to").DefValue = ""
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if len(args) != 1 || args[0] == "" || *to == 0 {
			return flags.Usagef("give one tenant, and a group with -to")
		}
		return ch.RunOnState(ctx, std, func(state clusterstate.State) (*change.Plan, error) {
			plan := planGathering(state, args[0], func(clusterstate.State) uint64 { return *to })
			plan.Action = func(request *nodev1.OperateRequest) {
				request.Action = &nodev1.OperateRequest_MoveTenant{MoveTenant: &nodev1.MoveTenantAction{Tenant: args[0], GroupId: *to}}
			}
			return plan, nil
		})
	}
}

func planIsolation(state clusterstate.State, tenant string) *change.Plan {
	plan := planGathering(state, tenant, func(now clusterstate.State) uint64 { return now.GetMap().ReservedFor(tenant).GetGroupId() })
	plan.Action = func(request *nodev1.OperateRequest) {
		request.Action = &nodev1.OperateRequest_IsolateTenant{IsolateTenant: tenant}
	}
	return plan
}

// planGathering returns a plan without an action, which is complete when a tenant is in one group alone.
func planGathering(state clusterstate.State, tenant string, target func(clusterstate.State) uint64) *change.Plan {
	arrived := func(state clusterstate.State) bool {
		groups, _ := state.GetMap().GroupsOf(tenant)
		return slices.Equal(groups, []uint64{target(state)})
	}
	moving := state.GetRebalance().GetRebalance().MovesTenant(tenant, target(state))
	plan := &change.Plan{Watch: "skerry rebalance status", Long: true, InEffect: arrived(state) || moving}
	plan.Left = func(state clusterstate.State, response *nodev1.OperateResponse) (string, error) {
		if r := state.GetRebalance().GetRebalance(); arrived(state) && (!r.Open() || r.GetId() != response.GetRebalanceId()) {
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
