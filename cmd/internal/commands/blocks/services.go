package blocks

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/tenantinfo"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/internal/shell"
	"github.com/skerrydb/skerry/planner/doctor"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// deletionPollInterval is the time between two reads of a deletion's progress. Each read scans the blocks that are left.
const deletionPollInterval = 10 * time.Second

// cutoffLayout formats the cutoff of a deletion, which is in milliseconds.
const cutoffLayout = "2006-01-02T15:04:05.000Z"

// stallTime is how long a deletion may make no progress. It exceeds the 45 minutes for which a replaced object may wait to be deleted.
const stallTime = time.Hour

// completionTime is how long -wait gives the nodes to complete an interrupted deletion.
const completionTime = time.Minute

// stallAdvice tells the user how to find out why a deletion makes no progress.
const stallAdvice = "see that compaction-workers run with the right storage settings, and look for lost or corrupt blocks with " +
	"skerry doctor and skerry check objects; to take such a block out: skerry block remove -dry-run OBJECT"

// serviceDeletion is the progress of a deletion, as the commands print it.
type serviceDeletion struct {
	Service      string `json:"service"`
	Until        string `json:"until,omitempty"`
	From         string `json:"from,omitempty"`
	To           string `json:"to,omitempty"`
	Blocks       uint64 `json:"blocks"`
	ObjectBytes  uint64 `json:"object_bytes"`
	ServiceBytes uint64 `json:"service_bytes"`
	Tombstoned   uint64 `json:"objects_to_delete"`
	State        string `json:"state"`
	// Seconds estimates how long the rewriting of the remaining blocks takes. It is 0 if that is unknown.
	Seconds int64 `json:"seconds_left,omitempty"`
	// Segments is the part of Blocks that other tenants share.
	Segments uint64 `json:"segments"`
	// The remaining fields are the receipt. GoneBy is when the bucket was found free of the data.
	ClusterID  string   `json:"cluster_id,omitempty"`
	Tenant     string   `json:"tenant,omitempty"`
	OrderedBy  string   `json:"ordered_by,omitempty"`
	OrderedAt  string   `json:"ordered_at,omitempty"`
	GoneBy     string   `json:"gone_by,omitempty"`
	Remains    []string `json:"remains,omitempty"`
	NotCovered string   `json:"not_covered,omitempty"`
	operation.Preview
}

func deletionOf(d *nodev1.ServiceDeletion) serviceDeletion {
	return serviceDeletion{
		Service: d.GetService(), Until: formatMillis(d.GetUntil()), Blocks: d.GetBlocks(), Segments: d.GetSegments(),
		ObjectBytes: d.GetObjectBytes(), ServiceBytes: d.GetServiceBytes(), Tombstoned: d.GetTombstoned(), State: d.State(),
		Seconds: int64(math.Ceil(time.Duration(d.GetRemaining()).Seconds())), GoneBy: formatMillis(d.GetGoneBy()),
		From: d.Window().Describe("%[1]s"), To: d.Window().Describe("%[2]s"),
		ClusterID: d.GetReceipt().GetClusterId(), Remains: d.GetReceipt().GetRemains(),
		OrderedBy: d.GetReceipt().GetBy(), OrderedAt: formatMillis(d.GetReceipt().GetOrdered()),
	}
}

func formatMillis(at uint64) string {
	if at == 0 {
		return ""
	}
	return time.UnixMilli(int64(at)).UTC().Format(cutoffLayout)
}

// nameOf returns what -confirm repeats for a tenant, or for one of its services.
func nameOf(tenant, service string) string {
	if service == "" {
		return tenant
	}
	return tenant + "/" + service
}

func (d serviceDeletion) size() string {
	text := fmt.Sprintf("%s in %s of %s", output.Size(d.ServiceBytes), output.Plural(d.Blocks, "block"), output.Size(d.ObjectBytes))
	if d.Segments > 0 {
		text += ", including " + output.Plural(d.Segments, "shared segment")
	}
	return text
}

// sayWhatStays tells the user if the bucket keeps deleted objects. It ignores a failed call, because the deletion has
// succeeded, and its caller may lack the role to ask.
func sayWhatStays(ctx context.Context, std cli.Streams, c *client.Client, admin adminv1.AdminServiceClient, tenant string) {
	response, _ := client.Call(ctx, c, admin.ListServiceDeletions, &adminv1.ListServiceDeletionsRequest{Tenant: tenant, WithBucket: true})
	for _, note := range response.GetBucketKeeps() {
		fmt.Fprintln(std.Err, output.OneLine(note))
	}
}

// markDeleted marks the rows of services that were deleted, but still count. It asks only about tenants that have some.
func (v *usageView) markDeleted(ctx context.Context, c *client.Client, conn grpc.ClientConnInterface) error {
	admin, deleted := adminv1.NewAdminServiceClient(conn), raftlogv1.ServiceCutoffs{}
	known, err := client.Call(ctx, c, admin.ListTombstones, &adminv1.ListTombstonesRequest{Limit: 1})
	for _, group := range known.GetGroups() {
		for _, s := range group.GetList().GetDeletedServices() {
			deleted.Add(s.GetTenant(), s)
		}
	}
	asked := map[string]*nodev1.ListServiceDeletionsResponse{}
	for i, row := range v.Rows {
		if err == nil && asked[row.Tenant] == nil && deleted[row.Tenant][*row.Service] != nil {
			asked[row.Tenant], err = client.Call(ctx, c, admin.ListServiceDeletions, &adminv1.ListServiceDeletionsRequest{Tenant: row.Tenant})
		}
		v.Rows[i].Deleted = asked[row.Tenant].Hidden(*row.Service)
	}
	return err
}

// deletionFailed says how to complete a deletion, unless it was refused or never sent, or the router's error says that already.
func deletionFailed(d *raftlogv1.DeletedService, began time.Time, err error) error {
	refusals := []codes.Code{codes.InvalidArgument, codes.NotFound, codes.FailedPrecondition, codes.Unimplemented}
	failed, ok := errors.AsType[*client.Error](err)
	unapplied := ok && (slices.Contains(refusals, failed.Status.Code()) || failed.Unsent())
	if unapplied {
		return err
	}
	if ok { // The usual hint is to try again, which would move the cutoff.
		err = errors.New(failed.Short())
	}
	if strings.Contains(err.Error(), " -until ") {
		return err
	}
	d.Until = uint64(began.UnixMilli())
	return fmt.Errorf("%w; %s; that time is this command's start, by this machine's clock", err, doctor.PartlyDeleted(d))
}

// sayUnrecorded warns of a deletion that has no record in the bucket, given the reason or "".
func sayUnrecorded(std cli.Streams, why string) {
	if why != "" {
		fmt.Fprintf(std.Err, "note: the deletion is not recorded in the bucket, because %s; until the cluster owns a bucket "+
			"and has written the record, a restore or rebuild would bring the data back\n", output.OneLine(why))
	}
}

// awaitDeletion shows the progress of a deletion until its objects are gone, or until it needs an operator.
func awaitDeletion(ctx context.Context, std cli.Streams, c *client.Client, admin adminv1.AdminServiceClient, of *raftlogv1.DeletedService) error {
	tenant, service := of.Tenant, of.Service
	line := cli.ProgressLine{Std: std, Lines: time.Minute}
	defer line.Clear()
	name := nameOf(tenant, service)
	for left, advanced := uint64(0), time.Now(); ; {
		response, err := client.Call(ctx, c, admin.ListServiceDeletions, &adminv1.ListServiceDeletionsRequest{Tenant: tenant})
		at := slices.IndexFunc(response.All(), func(d *nodev1.ServiceDeletion) bool {
			return d.GetService() == service && d.Window() == of.Window()
		})
		switch {
		case err != nil:
			return fmt.Errorf("%q is deleted, but the progress is not known: %w; see: %s", name, err, shell.Command("tenants deletions", tenant))
		case at < 0:
			return errors.New("the cluster no longer knows the deletion: if it was restored from a backup, reconcile its index; see: skerry doctor")
		}
		d := response.All()[at]
		if d.Emptied() && d.Receipt == nil { // Release 0.8.0 does not check the bucket.
			return fmt.Errorf("%q is deleted, but the progress is unknown until all nodes and routers are upgraded",
				name)
		}
		// What remains may be a segment whose dead letter is about to be added.
		mayPass := d.GetIncomplete() || d.Emptied() && len(d.GetReceipt().GetRemains()) > 0
		if mayPass && time.Since(advanced) < completionTime {
			line.Write("waiting for the nodes to complete the deletion")
			retry.Pause(ctx, deletionPollInterval)
			continue
		}
		if err := needsOperator(tenant, d); err != nil || ended(d) {
			if line.Clear(); err == nil {
				fmt.Fprintf(std.Err, "%s: %s%s\n%s\n", output.OneLine(name), d.State(), d.Estimate(), tenantinfo.NotCovered)
			}
			return err
		}
		// While blocks are left, measure progress by them alone, because unrelated compaction also changes the number of objects to delete.
		if now := cmp.Or(d.GetBlocks(), d.GetTombstoned()); now != left {
			left, advanced = now, time.Now()
		} else if time.Since(advanced) >= stallTime {
			return fmt.Errorf("%q stays hidden, but its removal has not advanced for an hour (%s): %s", name, d.State(), stallAdvice)
		}
		line.Write(fmt.Sprintf("%s%s; left to remove: %s; left to delete: %s", d.State(), d.Estimate(), deletionOf(d).size(),
			output.Plural(d.GetTombstoned(), "object")))
		retry.Pause(ctx, deletionPollInterval) // If the context ends, the next call fails.
	}
}

// ended reports whether -wait has nothing more to wait for. It does not wait a day for expired objects.
func ended(d *nodev1.ServiceDeletion) bool {
	concluded := d.GetExpired() || d.GetGoneBy() > 0 || d.GetReceipt().GetUnchecked() != ""
	return concluded && d.GetBlocks()+d.GetTombstoned() == 0
}

// needsOperator returns an error if a deletion cannot end by itself.
func needsOperator(tenant string, d *nodev1.ServiceDeletion) error {
	switch name := nameOf(tenant, d.GetService()); {
	case d.GetIncomplete():
		return fmt.Errorf("the deletion of %q has not reached all groups, so queries may still find the data: the nodes normally "+
			"complete it within seconds; if this lasts, follow the advice of skerry doctor; if that has none, run: %s",
			name, doctor.DeleteUntil(d.Of(tenant)))
	case d.GetStopped():
		return fmt.Errorf("%q stays hidden, but no space was freed in %s, because compaction-workers copy the deleted data: "+
			"with Pyroscope 2.5 or later, run: skerry upgrade finalize; with 2.3 or 2.4, restart them without "+
			"-compaction-worker.metadata-source; and then: %s",
			name, output.Plural(d.GetBlocks(), "block"), shell.Command("tenants delete ? -service ? -retry", tenant, d.GetService())+
				d.Window().Describe(" -from %s -to %s"))
	case d.GetPaused():
		return fmt.Errorf("%q stays hidden, but no space is freed while compaction is paused: to go on, run: skerry compaction resume", name)
	case d.Emptied() && len(d.GetReceipt().GetRemains()) > 0:
		return fmt.Errorf("the deletion of %q is not done: %s", name, d.Receipt.Remains[0])
	}
	return nil
}

func tenantsDeletionsCommand() cli.Command {
	return cli.Command{
		Name: "tenants deletions", Args: "TENANT", Summary: "show how far the deletions of a tenant and its services have come",
		Detail: "The table shows when each was ordered, the blocks that still hold the data, how many of them are shared\n" +
			"segments, and the objects that await deletion and may hold it. A deletion is done once the nodes have\n" +
			"found none in the bucket. The exit code is 1 if a deletion cannot end without an operator.\n" +
			"A lost or corrupt block also keeps a deletion from ending: skerry doctor finds those.\n",
		Setup: setUpTenantsDeletions,
	}
}

func setUpTenantsDeletions(set *flag.FlagSet) cli.Action {
	c := client.Flags(set, client.FormatCSV)
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if len(args) != 1 || args[0] == "" {
			return flags.Usagef("give one tenant")
		}
		request := &adminv1.ListServiceDeletionsRequest{Tenant: args[0], WithBucket: true}
		response, err := client.AskAdmin(ctx, c, adminv1.AdminServiceClient.ListServiceDeletions, request)
		if err != nil {
			return err
		}
		all, notes := []serviceDeletion{}, response.GetBucketKeeps()
		table := output.NewGrid("SERVICE", "DELETED UNTIL", "BLOCKS LEFT", "SIZE LEFT", "OBJECTS TO DELETE", "STATE", "SEGMENTS LEFT",
			"ORDERED BY")
		for _, found := range response.All() {
			d := deletionOf(found)
			d.Tenant, d.NotCovered = args[0], tenantinfo.NotCovered
			notes = append(notes, d.Remains...)
			all, err = append(all, d), cmp.Or(err, needsOperator(args[0], found))
			if d.Blocks > 0 && time.Since(time.UnixMilli(int64(found.GetUntil()))) > stallTime {
				fmt.Fprintf(std.Err, "%q was deleted over an hour ago; if its blocks do not become fewer, %s\n", nameOf(args[0], d.Service), stallAdvice)
			}
			name := cmp.Or(d.Service, "(whole tenant)") + found.Window().Describe(" from %s to %s")
			table.Row(name, d.Until, d.Blocks, output.Bytes(d.ServiceBytes), d.Tombstoned, d.State+found.Estimate(),
				d.Segments, d.OrderedBy)
		}
		if len(all) == 0 && c.Format.Value == client.FormatTable {
			fmt.Fprintf(std.Err, "neither %s nor a service of it was deleted\n", output.OneLine(args[0]))
			return nil
		}
		if len(all) > 0 {
			cluster := cmp.Or(all[0].ClusterID, "(unknown)")
			notes = append(notes, fmt.Sprintf("tenant %q of cluster %s: %s", args[0], cluster, tenantinfo.NotCovered))
		}
		for _, note := range slices.Compact(notes) {
			fmt.Fprintln(std.Err, output.OneLine(note))
		}
		return client.Show(std, c, all, table.Write, err)
	}
}
