package cluster

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/findings"
	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/internal/events"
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
		Detail: `Tells what an operator would report, one sentence each: starts, stops and crashes, unplanned
elections, new nodes and replicas, rebalances, findings that came and went, operators' changes, and
the servers' warnings. -all lists every event instead, routine ones too. -o json always does, with
one object on each line.

It needs no quorum. If a node cannot be asked, the others' events are shown, and the exit code is 1.
`,
		Setup: setUpEvents,
	}
}

func setUpEvents(set *flag.FlagSet) cli.Action {
	c := client.Flags(set)
	request := &nodev1.ListEventsRequest{}
	since := set.String("since", "24h", "`TIME` how far to look back, such as 90m or 7d, or a time such as 2026-01-31T08:00:00Z")
	until := set.String("until", "", "`TIME` show nothing after this time, which is written like -since")
	limit := set.Uint("limit", 1000, "`N` show only the newest N lines, 1 to 10000")
	all := set.Bool("all", false, "list every event with all its fields")
	set.StringVar(&request.Kind, "kind", "",
		"`KIND` show only events of one kind: process, election, layout, finding, operator, data or warning")
	follow := set.Bool("follow", false, "keep showing new events")
	set.StringVar(&request.Node, "node", "",
		"`NODE` show only events that this node has seen or that name it: its name, address, or start of its id")
	set.Uint64Var(&request.GroupId, "group", 0, "`GROUP` show only events that name this group")
	set.StringVar(&request.Tenant, "tenant", "", "`TENANT` show only events that name this tenant")
	return c.Connected(func(ctx context.Context, std cli.Streams, conn *grpc.ClientConn) error {
		if err := findings.SelectEvents(request, *since, *until, time.Now()); err != nil {
			return flags.Usagef("-%v", err)
		}
		if *follow && *until != "" {
			return flags.Usagef("-follow shows new events, so it cannot be combined with -until")
		}
		if *limit < 1 || *limit > nodev1.EventsMax {
			return flags.Usagef("-limit is %d: want 1 to %d", *limit, nodev1.EventsMax)
		}
		request.Limit = uint32(*limit)
		p := &eventPrinter{std: std, client: c, all: *all, admin: adminv1.NewAdminServiceClient(conn), shown: map[string]int64{}}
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
	all    bool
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

func plain(text string) string { return output.Printable(output.OneLine(text)) }

func (p *eventPrinter) print(ctx context.Context, request *nodev1.ListEventsRequest) error {
	asJSON := p.client.Format.Value == client.FormatJSON
	response, err := events.Read(func(page *nodev1.ListEventsRequest) (*nodev1.ListEventsResponse, error) {
		return client.Call(ctx, p.client, p.admin.ListEvents, page)
	}, request, p.all || asJSON, p.shown)
	if err != nil {
		return err
	}
	if response.GetTruncated() && len(p.shown) == 0 {
		fmt.Fprintf(p.std.Err, "older events are left out: raise -limit, or use -until or a filter\n")
	}
	maps.DeleteFunc(p.shown, func(_ string, at int64) bool { return at < request.Since })
	out := bufio.NewWriter(p.std.Out) // It keeps the first error for Flush.
	for _, l := range response.Lines {
		fmt.Fprintf(out, "%s  %-8s  %s\n", l.First.Time(), strings.ToUpper(l.Level), plain(l.Text))
	}
	for _, e := range response.GetEvents() {
		p.shown[e.Id] = e.At
		if asJSON {
			_ = json.NewEncoder(out).Encode(eventView{output.Moment(e.At), e.Kind, e.Source, e.Text, e.Fields, e.Repeats})
		} else if p.all {
			fmt.Fprintln(out, plain(response.Name(e.Line())))
		}
	}
	for _, node := range slices.Sorted(maps.Keys(response.GetNotAsked())) {
		if p.notAsked[node] == "" {
			fmt.Fprintf(p.std.Err, "node %s could not be asked: %s\n", plain(response.Name(node)), plain(response.NotAsked[node]))
		}
	}
	p.notAsked = response.GetNotAsked()
	return out.Flush()
}
