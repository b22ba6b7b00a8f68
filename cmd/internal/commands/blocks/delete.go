package blocks

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/timearg"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/recoverycli"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/internal/shell"
	"github.com/skerrydb/skerry/internal/spelling"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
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
			"A name without data is refused, unless it was deleted before. To see what is left, run:\nskerry tenants deletions TENANT\n\n" +
			"With -service only that service's data disappears, and workers rewrite the blocks that hold it.\n" +
			"-from and -to limit that to the blocks that overlap this window, so some data around it goes too.\n\n" +
			"-until deletes nothing that was sent after that time, and pauses compaction for a moment to be sure of it.\n",
		Setup: setUpTenantsDelete,
	}
}

// order is a deletion as the command line gives it.
type order struct {
	c       *client.Client
	std     cli.Streams
	conn    *grpc.ClientConn
	admin   adminv1.AdminServiceClient
	request *adminv1.DeleteServiceRequest
	wait    bool
}

func (o order) name() string { return nameOf(o.request.Tenant, o.request.Service) }

// scope returns the name with the window, for a line of output.
func (o order) scope() string {
	return output.OneLine(o.name()) + o.request.Deletion().Window().Describe(" from %s to %s")
}

// parseWindow reads -from and -to. An empty one, such as an unset shell variable, must never mean all time.
func parseWindow(set *flag.FlagSet, r *adminv1.DeleteServiceRequest, from, to string) error {
	if !flags.Given(set, "from") && !flags.Given(set, "to") {
		return nil
	}
	now := time.Now()
	start, startErr := timearg.Parse(from, now)
	end, endErr := timearg.Parse(to, now)
	if err := cmp.Or(startErr, endErr); err != nil {
		return flags.Usagef("a window needs -from and -to: %v; nothing was deleted", err)
	}
	if r.Service == "" || end.Before(start) || end.UnixMilli() <= 0 {
		return flags.Usagef("a window needs -service, and a -to that is not before -from; nothing was deleted")
	}
	r.From, r.To = start.UnixMilli(), end.UnixMilli()
	return nil
}

func setUpTenantsDelete(set *flag.FlagSet) cli.Action {
	c, r := client.ChangeFlags(set), &adminv1.DeleteServiceRequest{}
	sure := set.String("confirm", "", "`TENANT` confirm the deletion by repeating the tenant's name, or TENANT/SERVICE with -service")
	set.StringVar(&r.Service, "service", "", "`NAME` delete only the data of this service")
	set.BoolVar(&r.DryRun, "dry-run", false, "show the blocks and bytes that hold the data, and change nothing")
	set.BoolVar(&r.Retry, "retry", false, "with -service: delete no more data, but start again a rewriting that has stopped")
	set.BoolVar(&r.Force, "force", false, "record the deletion even if no indexed block holds the tenant or service")
	until := set.String("until", "", "`TIME` delete only what was stored until this time, which an error or a finding names")
	from := set.String("from", "", "`TIME` with -service and -to: spare the blocks that end before this time")
	to := set.String("to", "", "`TIME` with -service and -from: spare the blocks that start after this time")
	wait := set.Bool("wait", false, "show the progress until the data has left the bucket; fail after an hour without progress")
	return func(ctx context.Context, std cli.Streams, args []string) (err error) {
		if len(args) != 1 || args[0] == "" {
			return flags.Usagef("give one tenant")
		}
		r.Tenant = args[0]
		o, bounded := order{c: c, std: std, request: r, wait: *wait}, flags.Given(set, "until")
		if err := parseWindow(set, r, *from, *to); err != nil {
			return err
		}
		cutoff, err := timearg.Parse(*until, time.Now())
		// An empty -service, such as that of an unset shell variable, must never mean the whole tenant.
		// Neither must an empty -until mean now.
		switch {
		case r.Service == "" && flags.Given(set, "service"):
			return flags.Usagef("-service is empty: give a service's name; nothing was deleted")
		case bounded && (err != nil || cutoff.UnixMilli() <= 0):
			return flags.Usagef("-until is %.64q: want a time such as 2026-01-31T10:00:00.000Z; nothing was deleted", *until)
		case bounded && (r.DryRun || r.Retry || o.wait), r.DryRun && (r.Retry || o.wait):
			return flags.Usagef("-until and -dry-run exclude each other, -retry and -wait; nothing was deleted")
		case r.Service == "" && r.Retry:
			return flags.Usagef("-retry needs -service; nothing was deleted")
		case r.Service == "" && strings.HasPrefix(*sure, r.Tenant+"/"):
			return flags.Usagef("-confirm names a service, but -service is missing; nothing was deleted")
		case *sure != o.name() && !r.DryRun && !r.Retry:
			return flags.Usagef("this cannot be undone: to delete all data of %q%s add -confirm %s; -dry-run shows what that is",
				o.name(), o.request.Deletion().Window().Describe(" from %s to %s"), shell.Quote(o.name()))
		}
		if o.conn, err = c.Dial(); err != nil {
			return err
		}
		defer o.conn.Close()
		o.admin = adminv1.NewAdminServiceClient(o.conn)
		switch {
		case r.DryRun:
			return o.showPreview(ctx)
		case bounded:
			return o.deleteUntil(ctx, uint64(cutoff.UnixMilli()))
		case r.Service != "":
			return o.deleteService(ctx)
		case flags.Given(set, "timeout"):
			return o.deleteTenant(ctx, c.Timeout)
		}
		return o.deleteTenant(ctx, tenantDeletionTimeout)
	}
}

// preview returns what the deletion would remove. The router refuses a name that has neither data nor a deletion.
func (o order) preview(ctx context.Context) (*nodev1.ServiceDeletion, error) {
	request := proto.CloneOf(o.request)
	request.DryRun, request.PreviewTenant = true, request.Service == ""
	affected, err := client.Call(ctx, o.c, o.admin.DeleteService, request)
	if codeOf(err) == codes.NotFound {
		// A caller who may not list the tenants only gets no suggestion.
		known, _ := client.Call(ctx, o.c, metastorev1.NewTenantServiceClient(o.conn).GetTenants, &metastorev1.GetTenantsRequest{})
		if near := spelling.Similar(request.Tenant, known.GetTenantIds()); len(near) > 0 && request.PreviewTenant {
			err = fmt.Errorf("%w; the nearest tenant is %q", err, near[0])
		}
	}
	return affected, err
}

func codeOf(err error) codes.Code {
	if failed, ok := errors.AsType[*client.Error](err); ok {
		return failed.Status.Code()
	}
	return status.Code(err)
}

// checkName fails for a mistyped name. It reports false if the server does not tell, as Pyroscope's metastore,
// or a gateway that passes only Pyroscope's API. A refusal of the deletion itself is left to that call.
func (o order) checkName(ctx context.Context) (checked bool, err error) {
	if o.request.Force {
		return true, nil
	}
	_, err = o.preview(ctx)
	switch codeOf(err) {
	case codes.InvalidArgument, codes.Unimplemented, codes.PermissionDenied:
		return false, nil
	}
	return true, err
}

func (o order) showPreview(ctx context.Context) error {
	affected, err := o.preview(ctx)
	if err != nil {
		return err
	}
	if refusal := affected.GetRefusal(); refusal != "" {
		fmt.Fprintln(o.std.Err, "without -dry-run this would be refused:", output.OneLine(refusal))
	}
	d := deletionOf(affected)
	d.Until, d.State, d.Preview = "", "dry run", operation.PreviewOf(true, d.Blocks > 0 || affected.GetExpired() || o.request.Force)
	return o.finish(ctx, d, fmt.Sprintf("would delete %s: %s; nothing was changed", o.scope(), d.size()))
}

// finish prints the result, and waits for the objects if the caller wants that.
func (o order) finish(ctx context.Context, document any, text string) error {
	if !o.request.DryRun && !o.wait {
		text += "; to follow the progress, run: " + output.OneLine(shell.Command("tenants deletions", o.request.Tenant))
	}
	err := client.Show(o.std, o.c, document, output.Text(text+"\n"), nil)
	if err == nil && o.wait {
		err = awaitDeletion(ctx, o.std, o.c, o.admin, o.request.Deletion())
	}
	sayWhatStays(ctx, o.std, o.c, o.admin, o.request.Tenant)
	return err
}

// deleted returns the line that confirms a deletion.
func (o order) deleted(until string) string {
	if until == "" { // Pyroscope's metastore sends no cutoff.
		return "deleted " + output.OneLine(o.name())
	}
	return fmt.Sprintf("deleted %s: all data stored until %s", o.scope(), until)
}

func (o order) deleteService(ctx context.Context) error {
	began := time.Now()
	affected, err := client.Call(ctx, o.c, o.admin.DeleteService, o.request)
	if err != nil && !o.request.Retry {
		return deletionFailed(o.request.Deletion(), began, err)
	}
	if err != nil {
		return err
	}
	sayUnrecorded(o.std, affected.GetUnrecorded())
	d := deletionOf(affected)
	if o.request.Retry {
		return o.finish(ctx, d, "workers try again to rewrite the blocks of "+output.OneLine(o.name()))
	}
	retry.Pause(ctx, recovery.OpenSegmentTime)
	next := "workers now remove "
	if affected.GetNoWorkers() {
		next = "no worker runs, so the deletion waits for workers to remove "
	}
	return o.finish(ctx, d, o.deleted(d.Until)+"\n"+next+d.size())
}

func (o order) deleteTenant(ctx context.Context, timeout time.Duration) error {
	checked, err := o.checkName(ctx)
	if err != nil {
		return err
	}
	unlisted := false
	if !checked { // A caller may also be allowed to delete tenants, but not to list them.
		known, err := client.Call(ctx, o.c, metastorev1.NewTenantServiceClient(o.conn).GetTenants, &metastorev1.GetTenantsRequest{})
		unlisted = err == nil && !slices.Contains(known.GetTenantIds(), o.request.Tenant)
	}
	var trailer metadata.MD
	tenant, began, deleting := o.request.Tenant, time.Now(), *o.c
	deleting.Timeout = timeout
	stopProgress := showBlocksLeft(ctx, o.std, o.c, o.conn, tenant)
	_, err = client.Call(ctx, &deleting, metastorev1.NewTenantServiceClient(o.conn).DeleteTenant,
		&metastorev1.DeleteTenantRequest{TenantId: tenant}, grpc.Trailer(&trailer))
	stopProgress()
	if err != nil {
		return deletionFailed(o.request.Deletion(), began, err)
	}
	sayUnrecorded(o.std, strings.Join(trailer.Get(router.UnrecordedTrailer), ""))
	if unlisted {
		fmt.Fprintf(o.std.Err, "%q was not among the tenants that have data: if you meant another tenant, see: skerry tenants\n", tenant)
	}
	retry.Pause(ctx, recovery.OpenSegmentTime)
	until := strings.Join(trailer.Get(router.DeletedUntilTrailer), "")
	return o.finish(ctx, map[string]string{"tenant": tenant, "until": until}, o.deleted(until))
}

func (o order) deleteUntil(ctx context.Context, cutoff uint64) error {
	d := o.request.Deletion()
	_, err := o.checkName(ctx)
	// Release 0.8.0 refuses a preview with a window, but would ignore the window of this deletion.
	if !d.Window().Whole() {
		_, err = o.preview(ctx)
	}
	if err != nil {
		return err
	}
	d.Until = cutoff
	unrecorded, err := recoverycli.Client(o.c, nil, o.std).DeleteUntil(ctx, d)
	if err != nil {
		return err
	}
	sayUnrecorded(o.std, unrecorded)
	until := formatMillis(cutoff)
	return o.finish(ctx, map[string]string{"tenant": d.Tenant, "service": d.Service, "until": until}, o.deleted(until))
}
