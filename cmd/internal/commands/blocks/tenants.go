package blocks

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/usage"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/blockview"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

const (
	// tenantsPerCall is the largest number of tenants that servers accept in one request for statistics.
	tenantsPerCall = 1000
	// tenantCallsMax limits the calls in flight when each tenant needs its own call.
	tenantCallsMax = 16
	// loadsListed is the default length of the list of -load.
	loadsListed = 20
)

func tenantsCommand() cli.Command {
	return cli.Command{
		Name: "tenants", Summary: "list the tenants that have data",
		Setup: setUpTenants,
	}
}

func setUpTenants(set *flag.FlagSet) cli.Action {
	c := client.Flags(set, client.FormatCSV)
	withStats := set.Bool("stats", false, "show the times of each tenant's oldest and newest profile, and the size of its blocks")
	byLoad := set.Bool("load", false, "list the tenants that have cost the most in the last minutes")
	limit := set.Uint("limit", loadsListed, "`N` with -load: number of tenants to list")
	return c.Connected(func(ctx context.Context, std cli.Streams, conn *grpc.ClientConn) error {
		switch {
		case *byLoad && *withStats, !*byLoad && flags.Given(set, "limit"):
			return flags.Usagef("-load excludes -stats, and -limit needs -load")
		case *byLoad:
			return showLoad(ctx, std, c, conn, cmp.Or(*limit, loadsListed))
		}
		defer c.WarnIfIncomplete(std.Err)
		answer, err := client.Call(ctx, c, metastorev1.NewTenantServiceClient(conn).GetTenants, &metastorev1.GetTenantsRequest{})
		if err != nil {
			return err
		}
		tenants := make([]tenant, len(answer.GetTenantIds()))
		for i, id := range answer.GetTenantIds() {
			tenants[i].Tenant = id
		}
		if *withStats {
			if err := askStats(ctx, c, conn, tenants); err != nil {
				return err
			}
			// Show the times even if the sizes are unavailable. Sizes need the admin API, which the caller may not reach and Pyroscope's metastore lacks.
			sizes := &usage.Count{}
			if err := c.ReadUsage(ctx, conn, sizes); errors.Is(err, client.ErrInterrupted) {
				return err
			} else if err != nil {
				fmt.Fprintf(std.Err, "the sizes are left out: %s\n", output.OneLine(err.Error()))
			} else {
				for _, t := range tenants {
					t.Stats.sizeView = newSizeView(sizes.Of(t.Tenant))
				}
			}
		}
		if len(tenants) == 0 && c.Format.Value == client.FormatTable {
			fmt.Fprintln(std.Err, "no tenant has data")
		}
		return writeTenants(c.Out(std), c.Format.Value, tenants, *withStats)
	})
}

type tenant struct {
	Tenant string       `json:"tenant"`
	Stats  *tenantStats `json:"stats,omitempty"`
}

type tenantStats struct {
	DataIngested bool   `json:"data_ingested"`
	Oldest       string `json:"oldest_profile_time"`
	OldestMS     int64  `json:"oldest_profile_time_ms"`
	Newest       string `json:"newest_profile_time"`
	NewestMS     int64  `json:"newest_profile_time_ms"`
	*sizeView
}

// askStats fills in the statistics of all tenants, or returns the first error. It falls back to one call for each tenant if the
// server has no batch call.
func askStats(ctx context.Context, c *client.Client, conn grpc.ClientConnInterface, tenants []tenant) error {
	many, service := adminv1.NewTenantStatsServiceClient(conn), metastorev1.NewTenantServiceClient(conn)
	for batch := range slices.Chunk(tenants, tenantsPerCall) {
		request := &adminv1.ListTenantStatsRequest{}
		for _, t := range batch {
			request.TenantIds = append(request.TenantIds, t.Tenant)
		}
		answer, err := client.Call(ctx, c, many.ListTenantStats, request)
		if failed, ok := errors.AsType[*client.Error](err); ok && failed.Status.Code() == codes.Unimplemented {
			return askEach(ctx, c, service, tenants) // Pyroscope's metastore lacks the batch call.
		}
		if err != nil {
			return err
		}
		if len(answer.GetStats()) != len(batch) {
			return fmt.Errorf("%s returned statistics for %d of %d tenants", c.Addr, len(answer.GetStats()), len(batch))
		}
		for i, stats := range answer.GetStats() {
			batch[i].Stats = newTenantStats(stats)
		}
	}
	return nil
}

// askEach fills in the tenants' statistics like askStats, but makes a separate call for each tenant.
func askEach(ctx context.Context, c *client.Client, service metastorev1.TenantServiceClient, tenants []tenant) error {
	calls, limited := errgroup.WithContext(ctx)
	calls.SetLimit(tenantCallsMax)
	for i := 0; i < len(tenants) && limited.Err() == nil; i++ {
		calls.Go(func() error {
			answer, err := client.Call(limited, c, service.GetTenant, &metastorev1.GetTenantRequest{TenantId: tenants[i].Tenant})
			tenants[i].Stats = newTenantStats(answer.GetStats())
			return err
		})
	}
	return operation.Interrupted(ctx, calls.Wait())
}

func newTenantStats(stats *metastorev1.TenantStats) *tenantStats {
	return &tenantStats{
		DataIngested: stats.GetDataIngested(),
		Oldest:       blockview.Time(stats.GetOldestProfileTime()),
		OldestMS:     stats.GetOldestProfileTime(),
		Newest:       blockview.Time(stats.GetNewestProfileTime()),
		NewestMS:     stats.GetNewestProfileTime(),
	}
}

func writeTenants(w io.Writer, format string, tenants []tenant, withStats bool) error {
	if format == client.FormatJSON {
		return output.WriteJSON(w, map[string]any{"tenants": tenants})
	}
	if !withStats {
		table := output.NewGrid("TENANT")
		for _, t := range tenants {
			table.Row(t.Tenant)
		}
		return table.Write(w)
	}
	columns := []any{"TENANT", "OLDEST PROFILE", "NEWEST PROFILE"}
	if len(tenants) == 0 || tenants[0].Stats.sizeView != nil {
		columns = append(columns, "BLOCKS", "SIZE")
	}
	table := output.NewGrid(columns...)
	for _, t := range tenants {
		cells := []any{t.Tenant, "", ""}
		if t.Stats.DataIngested {
			cells = []any{t.Tenant, t.Stats.Oldest, t.Stats.Newest}
		}
		if t.Stats.sizeView != nil {
			cells = append(cells, t.Stats.Blocks, t.Stats.Bytes)
		}
		table.Row(cells...)
	}
	return table.Write(w)
}
