package blocks

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/internal/shell"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/router"
)

func tenantsDeleteCommand() cli.Command {
	return cli.Command{
		Name: "tenants delete", Args: "TENANT", Summary: "delete what a tenant, or one of its services, has stored so far",
		Advises: true,
		Detail: "The tenant's blocks and its part of segments disappear from all query results; compaction-workers delete\n" +
			"the objects later. Data added afterwards is kept. This cannot be undone. The router\n" +
			"must run with -tenants.allow-delete. The command waits up to five minutes, or for -timeout.\n" +
			"The nodes complete a deletion that has begun.\n\n" +
			"With -service only that service's data disappears, and workers rewrite the blocks that hold it.\n\n" +
			"-until deletes nothing that was sent after that time, and pauses compaction for a moment to be sure of it.\n",
		Setup: setUpTenantsDelete,
	}
}

func setUpTenantsDelete(set *flag.FlagSet) cli.Action {
	c := client.ChangeFlags(set)
	sure := set.String("confirm", "", "`TENANT` confirm the deletion by repeating the tenant's name, or TENANT/SERVICE with -service")
	ofService := &adminv1.DeleteServiceRequest{}
	set.StringVar(&ofService.Service, "service", "", "`NAME` delete only the data of this service")
	set.BoolVar(&ofService.DryRun, "dry-run", false, "with -service: show the blocks and bytes that hold the service, and change nothing")
	set.BoolVar(&ofService.Retry, "retry", false, "with -service: delete no more data, but start again a rewriting that has stopped")
	set.BoolVar(&ofService.Force, "force", false, "with -service: record the deletion even if no indexed block holds the service")
	cutoff := set.String("until", "", "`TIME` delete only what was stored until this time, which an error or a finding names")
	wait := set.Bool("wait", false, "with -service: show the progress until the data has left the bucket; fail after an hour without progress")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if len(args) != 1 || args[0] == "" {
			return flags.Usagef("give one tenant")
		}
		// An empty -service, such as that of an unset shell variable, must never mean the whole tenant.
		// Neither must an empty -until mean now.
		given, bounded := flags.Given(set, "service"), flags.Given(set, "until")
		if bounded && (ofService.DryRun || ofService.Retry || ofService.Force || *wait || (given && ofService.Service == "")) {
			return flags.Usagef("-until excludes -dry-run, -force, -retry, -wait and an empty -service; nothing was deleted")
		}
		if bounded {
			return deleteUntil(ctx, std, c, &raftlogv1.DeletedService{Tenant: args[0], Service: ofService.Service}, *cutoff, *sure)
		}
		if given {
			ofService.Tenant = args[0]
			return deleteService(ctx, std, c, ofService, *sure, *wait)
		}
		if ofService.DryRun || ofService.Retry || ofService.Force || *wait {
			return flags.Usagef("-dry-run, -force, -retry and -wait need -service; nothing was deleted")
		}
		if strings.HasPrefix(*sure, args[0]+"/") {
			return flags.Usagef("-confirm names a service, but -service is missing; nothing was deleted")
		}
		if *sure != args[0] {
			return flags.Usagef("this cannot be undone: to delete all data of %q add -confirm %s", args[0], shell.Quote(args[0]))
		}
		conn, err := c.Dial()
		if err != nil {
			return err
		}
		defer conn.Close()
		tenants := metastorev1.NewTenantServiceClient(conn)
		// Ignore an error from listing: a caller may be allowed to delete tenants but not to list them.
		listed, listErr := client.Call(ctx, c, tenants.GetTenants, &metastorev1.GetTenantsRequest{})
		var trailer metadata.MD
		request := &metastorev1.DeleteTenantRequest{TenantId: args[0]}
		began := time.Now()
		deleting := *c
		if !flags.Given(set, "timeout") {
			deleting.Timeout = tenantDeletionTimeout
		}
		stopProgress := showBlocksLeft(ctx, std, c, conn, args[0])
		_, err = client.Call(ctx, &deleting, tenants.DeleteTenant, request, grpc.Trailer(&trailer))
		stopProgress()
		if err != nil {
			return deletionFailed(args[0], "", began, err)
		}
		sayUnrecorded(std, strings.Join(trailer.Get(router.UnrecordedTrailer), ""))
		if listErr == nil && !slices.Contains(listed.GetTenantIds(), args[0]) {
			fmt.Fprintf(std.Err, "%s was not among the tenants that have data: if you meant another tenant, see: skerry tenants\n", output.OneLine(args[0]))
		}
		retry.Pause(ctx, recovery.OpenSegmentTime)
		text, until := "deleted "+args[0], strings.Join(trailer.Get(router.DeletedUntilTrailer), "")
		if until != "" { // Pyroscope's metastore does not send the trailer.
			text += ": all data stored until " + until
		}
		err = client.Show(std, c, map[string]string{"tenant": args[0], "until": until}, output.Text(text+"\n"), nil)
		sayWhatStays(ctx, std, c, adminv1.NewAdminServiceClient(conn), args[0])
		return err
	}
}
