package cluster

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/security/access"
	"github.com/skerrydb/skerry/cmd/internal/security/audit"
)

// auditLimitMax is the largest value of -limit.
const auditLimitMax = 1_000_000

func auditCommand() cli.Command {
	return cli.Command{
		Name: "audit", Args: "FILE", Summary: "show what operators did, from the audit log of a process",
		Detail: `FILE is the -audit.file of a router or node, not the process log. Rotated files are read too.
Each process records only the requests that it received. Each row is one action, oldest first.
An action shown as unfinished may still be running, or may have taken effect. The JSON output has
the original records, including the responses.
`,
		Setup: setUpAudit,
	}
}

func setUpAudit(set *flag.FlagSet) cli.Action {
	format := client.FormatFlag(set, client.FormatCSV)
	limit := set.Uint("limit", 1000, "`N` number of most recent lines to read")
	who := set.String("who", "", "`NAME` show only the actions of this caller")
	return func(_ context.Context, std cli.Streams, args []string) error {
		if len(args) != 1 || args[0] == "" {
			return flags.Usagef("give one audit log, the file that -audit.file names")
		}
		if *limit < 1 || *limit > auditLimitMax {
			return flags.Usagef("-limit is %d: want 1 to %d", *limit, auditLimitMax)
		}
		records, err := audit.Read(args[0], int(*limit))
		if err != nil {
			return err
		}
		// A crash can truncate only the last line. If there are several lines and none is readable, the file is not an audit log.
		if len(records) > 1 && !slices.ContainsFunc(records, func(r audit.Record) bool { return r.Phase != audit.Unreadable }) {
			return fmt.Errorf("%s is not an audit log: give the file that -audit.file names; "+
				"without -audit.file, a process records actions only in its ordinary log, in lines that contain the word audit", args[0])
		}
		if len(records) == int(*limit) {
			fmt.Fprintf(std.Err, "only the last %d lines were read; -limit allows up to %d\n", *limit, auditLimitMax)
		}
		if *who != "" {
			records = ofCaller(records, *who)
		}
		document := map[string]any{"records": append([]audit.Record{}, records...)}
		return client.Show(std, &client.Client{Format: format}, document, func(w io.Writer) error { return writeAudit(w, records) }, nil)
	}
}

func ofCaller(records []audit.Record, who string) []audit.Record {
	return slices.DeleteFunc(records, func(r audit.Record) bool {
		return r.Who != who && r.Actor != who && !strings.HasPrefix(r.Actor, who+" (")
	})
}

// auditAction is one action from the audit log, with its result and duration.
type auditAction struct {
	audit.Record
	result string
	took   string
}

// joinActions pairs each attempt record with its outcome record.
func joinActions(records []audit.Record) []*auditAction {
	var actions []*auditAction
	open := map[string]*auditAction{}
	for _, record := range records {
		switch record.Phase {
		case audit.Attempt:
			d := &auditAction{Record: record, result: "unfinished"}
			actions = append(actions, d)
			open[record.RequestID] = d
		case audit.Outcome:
			d := open[record.RequestID]
			if d == nil || record.RequestID == "" {
				// This outcome has no matching attempt record: the attempt is in an older part of the log, which -limit kept us from
				// reading.
				d = &auditAction{Record: record}
				actions = append(actions, d)
			}
			delete(open, record.RequestID)
			d.result = strings.TrimSuffix(record.Code+": "+record.Message, ": ")
			d.took = output.Roughly(time.Duration(record.DurationSeconds * float64(time.Second))).String()
		case audit.Denied:
			result := "denied: " + record.Reason
			if record.Suppressed > 0 {
				result += ", and " + output.Plural(record.Suppressed, "denial") + " before"
			}
			actions = append(actions, &auditAction{Record: record, result: result})
		default:
			actions = append(actions, &auditAction{Record: record, result: "unreadable line " + record.Message})
		}
	}
	return actions
}

func writeAudit(w io.Writer, records []audit.Record) error {
	table := output.NewGrid("TIME", "WHO", "HOW", "FROM", "ACTION", "RESULT", "TOOK", "REQUEST")
	for _, d := range joinActions(records) {
		at := ""
		if !d.Time.IsZero() {
			at = d.Time.UTC().Format(time.RFC3339)
		}
		what := d.Action
		if what == "" && d.Method != "" {
			what = path.Base(d.Method)
		}
		if d.DryRun {
			what += " (dry run)"
		}
		table.Row(at, output.OneLine(whoActed(d.Record)), output.OneLine(d.How), output.OneLine(d.Peer), output.OneLine(what),
			output.OneLine(d.result), d.took, output.OneLine(readable(string(d.Request))))
	}
	if len(table.Rows) == 0 && !output.WantsCSV(w) {
		_, err := io.WriteString(w, "actions: none\n")
		return err
	}
	return table.Write(w)
}

// whoActed returns the authenticated caller. If a node or router forwarded the call, it returns both the user and the forwarder.
func whoActed(record audit.Record) string {
	role, _ := access.MethodRole(record.Method)
	if role == access.Node && record.Who != "" && record.Actor != "" {
		return record.Actor + " via " + record.Who
	}
	return cmp.Or(record.Who, record.Actor)
}

// nanoseconds matches the JSON fields of admin requests that hold durations or Unix times in nanoseconds.
var nanoseconds = regexp.MustCompile(`"(repair_after|period|since|until)":"(-?[0-9]+)"`)

// readable replaces the nanosecond values in a request's JSON with readable durations and times.
func readable(request string) string {
	return nanoseconds.ReplaceAllStringFunc(request, func(field string) string {
		parts := nanoseconds.FindStringSubmatch(field)
		n, err := strconv.ParseInt(parts[2], 10, 64)
		if err != nil {
			return field
		}
		period := time.Duration(n)
		text := config.Period(&period).String()
		switch name := parts[1]; {
		case name == "since" || name == "until":
			text = output.Moment(n)
		case name == "repair_after" && n < 0:
			text = "never"
		}
		return strings.Replace(field, parts[2], text, 1)
	})
}
