// Package compaction has the commands for background work: compaction, transfers and tombstones.
package compaction

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/planner/doctor"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Commands returns all commands of this package.
func Commands() []cli.Command {
	return []cli.Command{
		{
			Name: "compaction status", Summary: "show the compaction backlog, its age, and why it is waiting",
			Advises: true,
			Detail: `The first lines name the groups that need attention, each under its worst problem. The rows "all"
of the first table sum up the backlog. While all groups keep up, only these and the first ten rows
of the other tables are shown, unless -limit is above 100.

Jobs wait for a worker, and queued blocks wait to be put into a job. Returned blocks come from
jobs that failed. The age is that of the block that has waited longest.

The last table shows what merging has saved for each tenant, and why other blocks are not merged.

` + client.GroupsHelp,
			Setup: func(set *flag.FlagSet) cli.Action { return setUpCompaction(set, true, writeCompactionStatus) },
		},
		{
			Name: "compaction jobs", Summary: "list compaction jobs, and why they are not assigned",
			Detail: client.GroupsHelp,
			Setup: func(set *flag.FlagSet) cli.Action {
				return setUpCompaction(set, false, writeCompactionJobs, client.FormatCSV)
			},
		},
		controlCommand("compaction retry", "[JOB]", "retry a failed job, or with -all everything that has failed",
			nodev1.ControlCompactionRequest_ACTION_RETRY_JOB),
		controlCommand("compaction cancel", "JOB", "cancel a job, and return its blocks to the queue", nodev1.ControlCompactionRequest_ACTION_CANCEL_JOB),
		controlCommand("compaction pause", "", "stop creating and assigning jobs; results of running jobs are still accepted",
			nodev1.ControlCompactionRequest_ACTION_PAUSE),
		controlCommand("compaction resume", "", "resume compaction after a pause", nodev1.ControlCompactionRequest_ACTION_RESUME),
		transfersCommand(),
		tombstonesCommand(),
	}
}

// setUpCompaction sets up compaction status and compaction jobs, which print different views of the same response.
func setUpCompaction(
	set *flag.FlagSet, byTenant bool, write func(io.Writer, compactionView, *adminv1.CompactionStatusResponse, uint) error,
	moreFormats ...string,
) cli.Action {
	c := client.Flags(set, moreFormats...)
	g := client.GroupListFlags(set)
	return func(ctx context.Context, std cli.Streams, args []string) error {
		answer, err := client.AskOperator(ctx, c, g, args, adminv1.AdminServiceClient.CompactionStatus, func(ids []uint64) *adminv1.CompactionStatusRequest {
			return &adminv1.CompactionStatusRequest{GroupIds: ids, Limit: uint32(g.Limit), MergingByTenant: byTenant}
		})
		if err != nil {
			return err
		}
		view := newCompactionView(answer)
		return client.Show(std, c, view, func(w io.Writer) error { return write(w, view, answer, g.Limit) }, view.silent.Err())
	}
}

// compactionView is the state of compaction. The order of its fields is part of the JSON output format.
type compactionView struct {
	Levels  []levelView           `json:"levels"`
	Groups  []groupCompactionView `json:"groups"`
	Merging *mergingView          `json:"merging,omitempty"`
	silent  *client.FailedGroups
}

type levelView struct {
	Level          uint32 `json:"level"`
	JobsWaiting    uint64 `json:"jobs_waiting"`
	JobsInProgress uint64 `json:"jobs_in_progress"`
	BlocksQueued   uint64 `json:"blocks_queued"`
	BlocksReturned uint64 `json:"blocks_returned"`
	Oldest         string `json:"oldest,omitempty"`
}

type groupCompactionView struct {
	GroupID           uint64      `json:"group_id"`
	Error             string      `json:"error,omitempty"`
	Paused            bool        `json:"paused"`
	Paced             bool        `json:"paced"`
	Now               string      `json:"now,omitempty"`
	Levels            []levelView `json:"levels"`
	Queue             []queueView `json:"queue"`
	Jobs              []jobView   `json:"jobs"`
	Tombstones        uint64      `json:"tombstones"`
	TombstonesWaiting uint64      `json:"tombstones_waiting"`
	Truncated         bool        `json:"truncated"`
}

type queueView struct {
	Level  uint32 `json:"level"`
	Tenant string `json:"tenant"`
	Shard  uint32 `json:"shard"`
	Blocks uint64 `json:"blocks"`
	Oldest string `json:"oldest,omitempty"`
	Reason string `json:"reason"`
}

type jobView struct {
	Name           string `json:"name"`
	Level          uint32 `json:"level"`
	Tenant         string `json:"tenant"`
	Shard          uint32 `json:"shard"`
	State          string `json:"state"`
	Sources        uint32 `json:"sources"`
	Tombstones     uint32 `json:"tombstones"`
	Failures       uint32 `json:"failures"`
	Token          uint64 `json:"token"`
	LeaseExpiresAt string `json:"lease_expires_at,omitempty"`
	CreatedAt      string `json:"created_at,omitempty"`
	Reason         string `json:"reason,omitempty"`
	Worker         string `json:"worker,omitempty"`
}

func newCompactionView(answer *adminv1.CompactionStatusResponse) compactionView {
	view := compactionView{Levels: levelViews(answer.GetLevels()), Groups: []groupCompactionView{}, silent: client.NewFailedGroups()}
	view.Merging = newMergingView(answer.GetMerging())
	for _, group := range answer.GetGroups() {
		status := group.GetStatus()
		view.silent.Record(group.GetGroupId(), group.GetError())
		g := groupCompactionView{
			GroupID: group.GetGroupId(), Error: group.GetError(), Paused: status.GetPaused(), Now: output.Moment(status.GetNow()),
			Levels: levelViews(status.GetLevels()), Queue: []queueView{}, Jobs: []jobView{}, Paced: status.GetPaced(),
			Tombstones: status.GetTombstones(), TombstonesWaiting: status.GetTombstonesWaiting(), Truncated: status.GetTruncated(),
		}
		for _, key := range status.GetKeys() {
			g.Queue = append(g.Queue, queueView{key.GetLevel(), key.GetTenant(), key.GetShard(), key.GetBlocks(), output.Moment(key.GetOldest()), key.GetReason()})
		}
		for _, job := range status.GetJobs() {
			g.Jobs = append(g.Jobs, jobView{
				job.GetName(), job.GetLevel(), job.GetTenant(), job.GetShard(), jobState(job, status.GetNow()), job.GetSources(), job.GetTombstones(), job.GetFailures(),
				job.GetToken(), output.Moment(job.GetLeaseExpiresAt()), output.Moment(job.GetCreatedAt()), job.GetReason(), job.GetWorker(),
			})
		}
		view.Groups = append(view.Groups, g)
	}
	return view
}

func levelViews(levels []*nodev1.LevelBacklog) []levelView {
	views := []levelView{}
	for _, l := range levels {
		views = append(views, levelView{l.GetLevel(), l.GetJobsWaiting(), l.GetJobsInProgress(), l.GetBlocksQueued(), l.GetBlocksReturned(),
			output.Moment(l.GetOldest())})
	}
	return views
}

func jobState(job *nodev1.JobInfo, now int64) string {
	if doctor.JobRuns(job, now) {
		return "in progress"
	}
	return "waiting"
}

// While all groups keep up, each table of compaction status has at most briefRows, unless -limit is above briefLimit.
const briefRows, briefLimit = 10, 100

func writeCompactionStatus(w io.Writer, view compactionView, answer *adminv1.CompactionStatusResponse, limit uint) error {
	levels := output.NewGrid("GROUP", "LEVEL", "JOBS WAITING", "JOBS IN PROGRESS", "BLOCKS QUEUED", "BLOCKS RETURNED", "OLDEST")
	addLevels := func(name string, now int64, backlog []*nodev1.LevelBacklog) {
		for _, l := range backlog {
			levels.Row(name, l.GetLevel(), output.Thousands(l.GetJobsWaiting()), output.Thousands(l.GetJobsInProgress()),
				output.Thousands(l.GetBlocksQueued()), output.Thousands(l.GetBlocksReturned()), output.Age(now, l.GetOldest()))
		}
	}
	var now int64
	queue := output.NewGrid("LEVEL", "AGE", "TENANT", "SHARD", "BLOCKS", "GROUP", "WHY")
	rows := []listed[*nodev1.QueueKey]{}
	var truncated client.TruncatedGroups
	var tombstones, waiting uint64
	var paced []uint64
	troubled := map[string][]uint64{}
	for _, group := range answer.GetGroups() {
		status := group.GetStatus()
		now = max(now, status.GetNow())
		truncated.Note(group.GetGroupId(), status.GetTruncated())
		tombstones += status.GetTombstones()
		waiting += status.GetTombstonesWaiting()
		if status.GetPaced() {
			paced = append(paced, group.GetGroupId())
		}
		trouble := doctor.CompactionTrouble(group, answer)
		troubled[trouble] = append(troubled[trouble], group.GetGroupId())
		for _, key := range status.GetKeys() {
			rows = append(rows, listed[*nodev1.QueueKey]{group.GetGroupId(), status.GetNow(), key})
		}
	}
	addLevels("all", now, answer.GetLevels())
	rowsMax, advice := math.MaxInt, truncated.Advice(limit)
	if allWell := len(troubled[""]) == len(answer.GetGroups()); allWell && limit <= briefLimit {
		rowsMax = briefRows
		advice = output.Text("\nAll groups keep up, so this is a summary; see more with: -limit 1000\n")
	} else {
		for _, group := range answer.GetGroups() {
			addLevels(fmt.Sprint(group.GetGroupId()), group.GetStatus().GetNow(), group.GetStatus().GetLevels())
		}
	}
	slices.SortStableFunc(rows, func(a, b listed[*nodev1.QueueKey]) int {
		return cmp.Or(cmp.Compare(a.row.GetLevel(), b.row.GetLevel()), cmp.Compare(a.row.GetOldest(), b.row.GetOldest()))
	})
	for _, r := range rows[:min(len(rows), rowsMax)] {
		queue.Row(r.row.GetLevel(), output.Age(r.now, r.row.GetOldest()), r.row.GetTenant(), r.row.GetShard(), output.Thousands(r.row.GetBlocks()),
			r.group, output.OneLine(r.row.GetReason()))
	}
	state := "running"
	paused := troubled["paused"]
	switch verdict := doctor.CompactionVerdict(answer); {
	case len(paused) > 0 && len(paused) == len(answer.GetGroups()):
		state = "paused: no jobs are created or assigned; resume with: skerry compaction resume"
	case len(paused) > 0:
		state = "paused in " + nodev1.GroupNames(paused) + "; resume with: skerry compaction resume"
	case verdict.Remedy != "":
		state = strings.TrimPrefix(verdict.Cause, "compaction is ") + "; " + verdict.Remedy
	}
	summary := fmt.Sprintf("compaction  %s\ngroups      %d of %d keep up\n", state, len(troubled[""]), len(answer.GetGroups()))
	delete(troubled, "")
	for _, trouble := range slices.Sorted(maps.Keys(troubled)) {
		summary += fmt.Sprintf("            %s: %s\n", trouble, nodev1.GroupNames(troubled[trouble]))
	}
	if len(paced) > 0 {
		summary += "pace        limits " + nodev1.GroupNames(paced) +
			" to protect writes: more workers do not help; if this lasts, add CPUs or nodes\n"
	}
	summary += fmt.Sprintf("tombstones  %s held, %s not assigned to a job\n", output.Thousands(tombstones), output.Thousands(waiting))
	if answer.GetMerging() != nil {
		summary += "merging     " + output.Merging(answer.GetMerging()) + "\n"
	}
	return output.WriteAll(w, output.Text(summary), output.Titled("backlog", levels),
		output.Titled("waiting blocks, oldest first", queue), view.Merging.tenantsTable(rowsMax),
		advice, view.silent.Write)
}

// listed is a table row, together with the id and the current time of the group that reported the row.
type listed[T any] struct {
	group uint64
	now   int64
	row   T
}

func writeCompactionJobs(w io.Writer, view compactionView, answer *adminv1.CompactionStatusResponse, limit uint) error {
	table := output.NewGrid("LEVEL", "STATE", "AGE", "JOB", "SOURCES", "TOMBSTONES", "FAILURES", "LEASE ENDS", "GROUP", "WHY", "WORKER")
	rows := []listed[*nodev1.JobInfo]{}
	var truncated client.TruncatedGroups
	var total uint64
	for _, group := range answer.GetGroups() {
		truncated.Note(group.GetGroupId(), group.GetStatus().GetTruncated())
		for _, level := range group.GetStatus().GetLevels() {
			total += level.GetJobsWaiting() + level.GetJobsInProgress()
		}
		for _, job := range group.GetStatus().GetJobs() {
			rows = append(rows, listed[*nodev1.JobInfo]{group.GetGroupId(), group.GetStatus().GetNow(), job})
		}
	}
	slices.SortStableFunc(rows, func(a, b listed[*nodev1.JobInfo]) int {
		return cmp.Or(cmp.Compare(a.row.GetLevel(), b.row.GetLevel()), cmp.Compare(a.row.GetCreatedAt(), b.row.GetCreatedAt()))
	})
	for _, r := range rows {
		j := r.row
		table.Row(j.GetLevel(), jobState(j, r.now), output.Age(r.now, j.GetCreatedAt()), j.GetName(), j.GetSources(), j.GetTombstones(), j.GetFailures(),
			leaseText(r.now, j.GetLeaseExpiresAt()), r.group, output.OneLine(j.GetReason()), j.GetWorker())
	}
	summary := fmt.Sprintf("%d of %s\n", len(rows), output.Plural(max(total, uint64(len(rows))), "job"))
	return output.WriteAll(w, output.Text(summary), output.Titled("jobs, oldest first", table),
		truncated.Advice(limit), view.silent.Write)
}

func leaseText(now, ends int64) string {
	switch {
	case ends == 0:
		return ""
	case ends < now:
		return output.Age(now, ends) + " ago"
	default:
		return "in " + output.Age(ends, now)
	}
}

// outcomes has the result of each action, for a group that it has left as it was and for one that it has changed.
var outcomes = map[nodev1.ControlCompactionRequest_Action]struct{ unchanged, changed string }{
	nodev1.ControlCompactionRequest_ACTION_RETRY_JOB:  {"no such job, or it is not blocked", "will be assigned again"},
	nodev1.ControlCompactionRequest_ACTION_RETRY_ALL:  {"nothing waits after a failure", "failed work is due again"},
	nodev1.ControlCompactionRequest_ACTION_CANCEL_JOB: {"no such job; it may be finished", "cancelled; its blocks are queued again"},
	nodev1.ControlCompactionRequest_ACTION_PAUSE:      {"was already paused", "paused"},
	nodev1.ControlCompactionRequest_ACTION_RESUME:     {"was not paused", "resumed"},
}

func controlCommand(name, args, summary string, act nodev1.ControlCompactionRequest_Action) cli.Command {
	c := cli.Command{Name: name, Args: args, Summary: summary, Detail: client.GroupsHelp}
	if args != "" {
		c.Detail = "Names of jobs are listed by: skerry compaction jobs\n"
	}
	c.Setup = func(set *flag.FlagSet) cli.Action { return setUpControl(set, act, args != "") }
	return c
}

func setUpControl(set *flag.FlagSet, act nodev1.ControlCompactionRequest_Action, ofJob bool) cli.Action {
	c := client.ChangeFlags(set)
	g := &client.GroupFlags{Limit: 1}
	if !ofJob {
		g = client.GroupIDFlag(set)
	}
	all := false
	if act == nodev1.ControlCompactionRequest_ACTION_RETRY_JOB {
		set.BoolVar(&all, "all", false, "retry all failed jobs and merges, and all blocks that wait after a failure or were given up")
	}
	return func(ctx context.Context, std cli.Streams, args []string) error {
		request := &adminv1.ControlCompactionRequest{Action: act}
		if all {
			request.Action = nodev1.ControlCompactionRequest_ACTION_RETRY_ALL
		} else if ofJob {
			if len(args) == 0 || args[0] == "" {
				return flags.Usagef("give the name of a job; see: skerry compaction jobs")
			}
			request.Job, args = args[0], args[1:]
		}
		answer, err := client.AskOperator(ctx, c, g, args, adminv1.AdminServiceClient.ControlCompaction, func(ids []uint64) *adminv1.ControlCompactionRequest {
			request.GroupIds = ids
			return request
		})
		if err != nil {
			return err
		}
		return writeControl(std, c, request.Action, answer)
	}
}

type controlView struct {
	GroupID uint64 `json:"group_id"`
	Changed bool   `json:"changed"`
	Error   string `json:"error,omitempty"`
}

func writeControl(std cli.Streams, c *client.Client, act nodev1.ControlCompactionRequest_Action, answer *adminv1.ControlCompactionResponse) error {
	silent, views, table := client.NewFailedGroups(), []controlView{}, output.NewGrid("GROUP", "RESULT")
	for _, group := range answer.GetGroups() {
		views = append(views, controlView{group.GetGroupId(), group.GetChanged(), group.GetError()})
		if !silent.Record(group.GetGroupId(), group.GetError()) {
			table.Row(group.GetGroupId(), "outcome unknown: "+output.OneLine(group.GetError()))
		} else if group.GetChanged() {
			table.Row(group.GetGroupId(), outcomes[act].changed)
		} else {
			table.Row(group.GetGroupId(), outcomes[act].unchanged)
		}
	}
	var incomplete error
	if n := len(silent.Table.Rows); n > 0 {
		incomplete = fmt.Errorf("%d of %s did not answer: repeat the command, it is safe; see: skerry status", n, output.Plural(uint64(silent.Asked), "group"))
	}
	return client.Show(std, c, map[string]any{"groups": views}, table.Write, incomplete)
}
