package compaction

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func tombstonesCommand() cli.Command {
	return cli.Command{
		Name: "tombstones list", Summary: "list objects that await deletion by workers",
		Detail: `Tombstones are attached to compaction jobs after a delay. A block tombstone names objects. A
shard tombstone covers all objects in a shard's directory up to the end of a partition. For
tombstones that retention creates, the delay starts only after 24 hours. During those 24 hours the
removal can be undone. Ages exclude the time in which the cluster was stopped.

Tombstones of a deleted tenant stay until the bucket shows that their objects are gone.
If a worker has reported the deletion but the bucket has not confirmed it yet, the tombstone is
listed as unconfirmed.

` + client.GroupsHelp,
		Setup: setUpTombstones,
	}
}

func setUpTombstones(set *flag.FlagSet) cli.Action {
	c := client.Flags(set, client.FormatCSV)
	g := client.GroupListFlags(set)
	return func(ctx context.Context, std cli.Streams, args []string) error {
		answer, err := client.AskOperator(ctx, c, g, args, adminv1.AdminServiceClient.ListTombstones, func(ids []uint64) *adminv1.ListTombstonesRequest {
			return &adminv1.ListTombstonesRequest{GroupIds: ids, Limit: uint32(g.Limit)}
		})
		if err != nil {
			return err
		}
		return writeTombstones(std, c, answer, g.Limit)
	}
}

type tombstoneView struct {
	GroupID uint64 `json:"group_id"`
	Kind    string `json:"kind"`
	Name    string `json:"name"`
	Tenant  string `json:"tenant"`
	Shard   uint32 `json:"shard"`
	// Level and Blocks are set only for block tombstones.
	Level  uint32   `json:"level"`
	Blocks []string `json:"blocks,omitempty"`
	// Partition and Duration are set only for shard tombstones.
	Partition string `json:"partition,omitempty"`
	Duration  string `json:"duration,omitempty"`
	Since     string `json:"since,omitempty"`
	Job       string `json:"job,omitempty"`
	// Reports counts how often workers reported the deletion as done without the bucket confirming it.
	Reports uint32 `json:"unconfirmed_reports,omitempty"`

	since int64
}

func newTombstoneView(group uint64, info *nodev1.TombstoneInfo) tombstoneView {
	view := tombstoneView{GroupID: group, Kind: "unknown", Since: output.Moment(info.GetSince()), Job: info.GetJob(), since: info.GetSince()}
	view.Reports = info.GetReports()
	if shard := info.GetTombstone().GetShard(); shard != nil {
		view.Kind, view.Name, view.Tenant, view.Shard = "shard", shard.GetName(), shard.GetTenant(), shard.GetShard()
		view.Partition, view.Duration = output.Moment(shard.GetTimestamp()), time.Duration(shard.GetDuration()).String()
	}
	if blocks := info.GetTombstone().GetBlocks(); blocks != nil {
		view.Kind, view.Name, view.Tenant, view.Shard = "blocks", blocks.GetName(), blocks.GetTenant(), blocks.GetShard()
		view.Level, view.Blocks = blocks.GetCompactionLevel(), blocks.GetBlocks()
	}
	return view
}

func writeTombstones(std cli.Streams, c *client.Client, answer *adminv1.ListTombstonesResponse, limit uint) error {
	silent, views := client.NewFailedGroups(), []tombstoneView{}
	silentIDs := []uint64{}
	var truncated client.TruncatedGroups
	for _, group := range answer.GetGroups() {
		if !silent.Record(group.GetGroupId(), group.GetError()) {
			silentIDs = append(silentIDs, group.GetGroupId())
		}
		truncated.Note(group.GetGroupId(), group.GetList().GetTruncated())
		for _, info := range group.GetList().GetTombstones() {
			view := newTombstoneView(group.GetGroupId(), info)
			if view.since != 0 {
				view.since += group.GetList().GetLag() // ages exclude the time in which the cluster was stopped
			}
			views = append(views, view)
		}
	}
	slices.SortStableFunc(views, func(a, b tombstoneView) int { return cmp.Compare(a.since, b.since) })
	document := struct {
		Tombstones []tombstoneView `json:"tombstones"`
		Truncated  bool            `json:"truncated"`
		Silent     []uint64        `json:"groups_without_answer"`
	}{views, len(truncated) > 0, silentIDs}
	return client.Show(std, c, document, func(w io.Writer) error {
		table := output.NewGrid("AGE", "KIND", "TENANT", "SHARD", "LEVEL", "DELETES", "JOB", "GROUP")
		for _, v := range views {
			level, deletes := fmt.Sprint(v.Level), output.Plural(uint64(len(v.Blocks)), "block")
			if v.Kind == "shard" {
				level, deletes = "", v.Partition+" + "+v.Duration
			}
			if v.Reports > 0 {
				deletes += ", unconfirmed after " + output.Plural(uint64(v.Reports), "report")
			}
			table.Row(waits(time.Now(), v.since), v.Kind, v.Tenant, v.Shard, level, deletes, v.Job, v.GroupID)
		}
		shown := output.Plural(uint64(len(views)), "tombstone")
		if len(truncated) > 0 {
			shown = "the first " + shown
		}
		return output.WriteAll(w, output.Text(shown+"\n"), output.Titled("tombstones, oldest first", table),
			truncated.Advice(limit), silent.Write)
	}, silent.Err())
}

// waits formats the age of a tombstone. If the delay before the deletion of the tombstone's objects has not started yet, it instead
// formats how long it is until that delay starts, such as "in 5m".
func waits(now time.Time, since int64) string {
	if to := time.Unix(0, since).Sub(now); to > 0 {
		return "in " + output.Span(to)
	}
	return output.Age(now.UnixNano(), since)
}
