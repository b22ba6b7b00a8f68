package blocks

import (
	"context"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/tenantinfo"
	"github.com/skerrydb/skerry/cmd/internal/base/timearg"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/blockview"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/proto/selector"
	typesv1 "github.com/skerrydb/skerry/proto/types/v1"
	"github.com/skerrydb/skerry/router"
)

func queryCommand() cli.Command {
	return cli.Command{
		Name: "query", Args: "SELECTOR", Summary: "find blocks by tenant, time and labels",
		Detail: "SELECTOR is a Prometheus selector such as '{service_name=\"cart\"}'; '{}' selects all.\n" +
			timesHelp + strictHelp + explainHelp + frontendHelp,
		Setup: setUpQuery,
	}
}

const frontendHelp = `The cost is that of the request that Pyroscope sends for the selector: it asks for tenant-wide
indexes, and passes on only the matcher service_name="...", as a hint.
`

func setUpQuery(set *flag.FlagSet) cli.Action {
	c := client.Flags(set, client.FormatCSV, client.FormatProto)
	s := searchFlags(set, c)
	var labels flags.List
	set.Var(&labels, "labels", "`NAME` label to show; repeat the flag or separate several with commas")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if len(args) != 1 || args[0] == "" {
			return flags.Usagef("give one selector ('{}' selects all)")
		}
		return s.run(ctx, std, func(ctx context.Context, q prepared) error {
			// The explained call comes first, so that the other one does not warm its caches.
			var frontendErr error
			if _, invalid := selector.Parse(args[0]); s.explain && invalid == nil {
				request := selector.FrontendRequest(s.tenants, q.from, q.to, selector.Service(args[0]))
				_, frontendErr = client.Call(ctx, c, q.service.QueryMetadata, request, q.options...)
			}
			answer, err := client.Call(ctx, c, q.service.QueryMetadata, &metastorev1.QueryMetadataRequest{
				TenantId: s.tenants, StartTime: q.from, EndTime: q.to, Query: args[0], Labels: labels,
			})
			if err == nil {
				err = writeBlocks(c.Out(std), c.Format.Value, answer.GetBlocks(), len(labels) > 0)
				s.explainResult(ctx, std.Err, q, "blocks", args[0], len(answer.GetBlocks()) > 0)
			}
			if err == nil && frontendErr != nil {
				return fmt.Errorf("the request that Pyroscope sends for this selector fails: %w", frontendErr)
			}
			return err
		})
	}
}

func labelsCommand() cli.Command {
	return cli.Command{
		Name: "labels", Args: "NAME[,NAME...]", Summary: "list the distinct values of labels",
		Detail: timesHelp + strictHelp + explainHelp,
		Setup:  setUpLabels,
	}
}

func setUpLabels(set *flag.FlagSet) cli.Action {
	c := client.Flags(set, client.FormatCSV)
	s := searchFlags(set, c)
	selector := set.String("query", "{}", "`SELECTOR` look only at the datasets that match")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		var names flags.List
		for _, arg := range args {
			if err := names.Set(arg); err != nil {
				return flags.Usage(err)
			}
		}
		if len(names) == 0 {
			return flags.Usagef("give at least one label name")
		}
		return s.run(ctx, std, func(ctx context.Context, q prepared) error {
			answer, err := client.Call(ctx, c, q.service.QueryMetadataLabels, &metastorev1.QueryMetadataLabelsRequest{
				TenantId: s.tenants, StartTime: q.from, EndTime: q.to, Query: *selector, Labels: names,
			}, q.options...)
			if err == nil {
				err = writeLabels(c.Out(std), c.Format.Value, names, answer)
				s.explainResult(ctx, std.Err, q, "labels", *selector, len(answer.GetLabels()) > 0)
				if c.Format.Value == client.FormatTable && len(answer.GetLabels()) > 0 && unlabelled(answer) {
					fmt.Fprintf(std.Err, "there is data, but none with the label %s\n", output.OneLine(strings.Join(names, " or ")))
				}
			}
			return err
		})
	}
}

// unlabelled reports whether the response has no value for any of the requested labels.
func unlabelled(answer *metastorev1.QueryMetadataLabelsResponse) bool {
	for _, set := range answer.GetLabels() {
		if slices.ContainsFunc(set.GetLabels(), func(pair *typesv1.LabelPair) bool { return pair.GetValue() != "" }) {
			return false
		}
	}
	return true
}

func writeLabels(w io.Writer, format string, names []string, answer *metastorev1.QueryMetadataLabelsResponse) error {
	sets := make([]blockview.Labels, 0, len(answer.GetLabels()))
	for _, labels := range answer.GetLabels() {
		set := blockview.Labels{}
		for _, pair := range labels.GetLabels() {
			set[pair.GetName()] = pair.GetValue()
		}
		sets = append(sets, set)
	}
	if format == client.FormatJSON {
		return output.WriteJSON(w, map[string]any{"labels": sets})
	}
	columns := make([]any, len(names))
	for i, name := range names {
		columns[i] = name
	}
	table := output.NewGrid(columns...)
	for _, set := range sets {
		cells := make([]any, len(names))
		for i, name := range names {
			cells[i] = strings.ReplaceAll(set[name], "\n", " ")
		}
		table.Row(cells...)
	}
	return table.Write(w)
}

// search holds the flags that skerry query and skerry labels share.
type search struct {
	client   *client.Client
	tenants  flags.List
	from, to string
	strict   bool
	explain  bool
}

// prepared is what a search's call needs. The times are in Unix milliseconds.
type prepared struct {
	conn     grpc.ClientConnInterface
	service  metastorev1.MetadataQueryServiceClient
	from, to int64
	options  []grpc.CallOption
}

const timesHelp = `A time is now, an offset (-1h, now-2d; units ms, s, m, h, d, w), a date (the start of that day),
a date and a time (2026-01-31T12:00; UTC unless it has a zone), or Unix seconds or milliseconds.
`

func searchFlags(set *flag.FlagSet, c *client.Client) *search {
	s := &search{client: c}
	set.BoolVar(&s.strict, "strict", false, "read one consistent snapshot across streams (slower)")
	set.BoolVar(&s.explain, "explain", false, "also show what the query cost")
	set.Var(&s.tenants, "tenant", "`TENANT` tenant to search; repeat the flag or separate several with commas")
	set.StringVar(&s.from, "from", "-1h", "`TIME` start of the search, inclusive")
	set.StringVar(&s.to, "to", "now", "`TIME` end of the search, inclusive")
	return s
}

// span validates the flags and returns the time range in Unix milliseconds.
func (s *search) span(now time.Time) (from, to int64, err error) {
	if len(s.tenants) == 0 {
		return 0, 0, flags.Usagef("-tenant is needed")
	}
	begin, err := timearg.Parse(s.from, now)
	if err != nil {
		return 0, 0, flags.Usagef("-from: %w", err)
	}
	end, err := timearg.Parse(s.to, now)
	if err != nil {
		return 0, 0, flags.Usagef("-to: %w", err)
	}
	if end.Before(begin) {
		return 0, 0, flags.Usagef("-from %s is after -to %s", s.from, s.to)
	}
	return begin.UnixMilli(), end.UnixMilli(), nil
}

// explainResult tells the reader of a table which names have matched nothing. For an empty result it also shows the time range,
// because the user may have relied on the default.
func (s *search) explainResult(ctx context.Context, w io.Writer, q prepared, what, selector string, found bool) {
	if s.client.Format.Value != client.FormatTable {
		return
	}
	if !found {
		fmt.Fprintf(w, "no %s from %s to %s; to look further back: -from -7d; to list tenants with data: skerry tenants\n",
			what, blockview.Time(q.from), blockview.Time(q.to))
	}
	ctx, cancel := context.WithTimeout(ctx, s.client.Timeout)
	defer cancel()
	query := &metastorev1.QueryMetadataRequest{TenantId: s.tenants, StartTime: q.from, EndTime: q.to, Query: selector}
	for _, note := range tenantinfo.Unmatched(ctx, q.conn, query, found) {
		fmt.Fprintln(w, output.OneLine(note))
	}
}

const strictHelp = `With -strict the result is one consistent snapshot across streams: if it includes a write, it
also includes all earlier writes. This reads all data at least twice. Without -strict each
stream is consistent on its own.
`

// run connects, lets a function make its call and print the results, and then prints the call's cost and warnings.
func (s *search) run(ctx context.Context, std cli.Streams, ask func(context.Context, prepared) error) error {
	from, to, err := s.span(time.Now())
	if err != nil {
		return err
	}
	conn, err := s.client.Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	defer s.client.WarnIfIncomplete(std.Err)
	if s.strict {
		ctx = metadata.AppendToOutgoingContext(ctx, router.StrictHeader, "1")
	}
	q := prepared{conn: conn, service: metastorev1.NewMetadataQueryServiceClient(conn), from: from, to: to}
	if !s.explain {
		return ask(ctx, q)
	}
	var trailer metadata.MD
	q.options = []grpc.CallOption{grpc.Trailer(&trailer)}
	err = ask(metadata.AppendToOutgoingContext(ctx, router.ExplainHeader, "1"), q)
	return showExplanation(std, s.client.Format.Value, trailer, err)
}
