package cluster

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/timearg"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/internal/retry"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	followInterval = 2 * time.Second
	// followOverlap is how far back -follow looks, because an event can be recorded some time after it has happened.
	followOverlap = 20 * time.Minute
)

func eventsCommand() cli.Command {
	return cli.Command{
		Name: "events", Summary: "list what has happened in the cluster, oldest first",
		Detail: `Lists starts, stops and crashes, elections, changes of members and ranges, findings that came and
went, operators' changes, what retention, deletions, backups and restores did, and the servers'
warnings. Times are UTC. -o json writes one object on each line.

It needs no majority. If a node cannot be asked, the others' events are shown, and the exit code is 1.
`,
		Setup: setUpEvents,
	}
}

func setUpEvents(set *flag.FlagSet) cli.Action {
	c := client.Flags(set)
	request := &nodev1.ListEventsRequest{}
	since := set.String("since", "24h", "`TIME` how far to look back, such as 90m or 7d, or a time such as 2026-01-31T08:00:00Z")
	limit := set.Uint("limit", 1000, "`N` show only the newest N events, 1 to 10000")
	follow := set.Bool("follow", false, "keep showing new events")
	set.StringVar(&request.Node, "node", "", "`ID` show only events that this node has seen or that name it; the start of the id is enough")
	set.Uint64Var(&request.GroupId, "group", 0, "`GROUP` show only events that name this group")
	set.StringVar(&request.Tenant, "tenant", "", "`TENANT` show only events that name this tenant")
	return c.Connected(func(ctx context.Context, std cli.Streams, conn *grpc.ClientConn) error {
		from, err := timearg.ParseSince(*since, time.Now())
		if err != nil {
			return flags.Usagef("-since: %v", err)
		}
		if *limit < 1 || *limit > nodev1.EventsMax {
			return flags.Usagef("-limit is %d: want 1 to %d", *limit, nodev1.EventsMax)
		}
		request.Since = from.UnixNano()
		request.Limit = uint32(*limit)
		p := &eventPrinter{std: std, client: c, admin: adminv1.NewAdminServiceClient(conn), shown: map[string]int64{}}
		if err := p.print(ctx, request); err != nil {
			return err
		}
		if !*follow && len(p.notAsked) > 0 {
			return fmt.Errorf("%s could not be asked: the output is incomplete", output.Plural(uint64(len(p.notAsked)), "node"))
		}
		for *follow && retry.Pause(ctx, followInterval) {
			request.Since = max(request.Since, time.Now().Add(-followOverlap).UnixNano())
			if err := p.print(ctx, request); err != nil && ctx.Err() == nil {
				fmt.Fprintln(std.Err, "trying again:", err)
			}
		}
		return nil
	})
}

// eventPrinter prints each event, and each node that cannot be asked, once.
type eventPrinter struct {
	std    cli.Streams
	client *client.Client
	admin  adminv1.AdminServiceClient
	// shown holds the times of the printed events, by id.
	shown    map[string]int64
	notAsked map[string]string
}

type eventView struct {
	Time    string            `json:"time"`
	Kind    string            `json:"kind"`
	Source  string            `json:"source"`
	Text    string            `json:"text"`
	Fields  map[string]string `json:"fields,omitempty"`
	Repeats uint64            `json:"repeats,omitempty"`
}

func (p *eventPrinter) print(ctx context.Context, request *nodev1.ListEventsRequest) error {
	response, err := client.Call(ctx, p.client, p.admin.ListEvents, request)
	if err != nil {
		return err
	}
	if response.GetTruncated() && len(p.shown) == 0 {
		fmt.Fprintf(p.std.Err, "older events are left out: raise -limit, or use a filter\n")
	}
	maps.DeleteFunc(p.shown, func(_ string, at int64) bool { return at < request.Since })
	for _, e := range response.GetEvents() {
		if _, shown := p.shown[e.Id]; shown {
			continue
		}
		p.shown[e.Id] = e.At
		if p.client.Format.Value == client.FormatJSON {
			err = json.NewEncoder(p.std.Out).Encode(eventView{output.Moment(e.At), e.Kind, e.Source, e.Text, e.Fields, e.Repeats})
		} else {
			_, err = fmt.Fprintln(p.std.Out, output.Printable(output.OneLine(e.Line())))
		}
		if err != nil {
			return err
		}
	}
	for _, node := range slices.Sorted(maps.Keys(response.GetNotAsked())) {
		if p.notAsked[node] == "" {
			why := output.Printable(output.OneLine(response.NotAsked[node]))
			fmt.Fprintf(p.std.Err, "node %s could not be asked: %s\n", output.Short(node), why)
		}
	}
	p.notAsked = response.GetNotAsked()
	return nil
}
