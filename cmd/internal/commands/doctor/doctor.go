// Package doctor has the command that diagnoses problems of a cluster.
package doctor

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/findings"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	"github.com/skerrydb/skerry/cmd/internal/cli/survey"
	diagnosis "github.com/skerrydb/skerry/planner/doctor"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Command returns skerry doctor.
func Command() cli.Command {
	return cli.Command{
		Name: "doctor", Summary: "diagnose the cluster's problems, with their consequences and fixes",
		Advises: true,
		Detail: `Starts with the cause, who is affected by counted calls or a probe, and one remedy. If the cause is
not known, it lists what is abnormal. Then it reports the findings of the directory group's
leader, and problems that the client can see: a router that does not respond, nodes
that the router cannot reach, failing calls, stale copies of the map, and mixed releases. The
codes of findings are stable. Equal findings of three or more nodes are shown as one; -o json has
one for each node.

Exit codes: 0 no critical finding; 1 a critical finding, a group that does not serve, or with
-strict a warning; 2 wrong usage.
`,
		Setup: setUpDoctor,
	}
}

func setUpDoctor(set *flag.FlagSet) cli.Action {
	c := client.Flags(set)
	strict := set.Bool("strict", false, "fail on warnings, too")
	return c.Connected(func(ctx context.Context, std cli.Streams, conn *grpc.ClientConn) error {
		found, err := survey.Take(ctx, c, conn, 2*time.Second)
		if err != nil {
			return err
		}
		view := newDoctorView(found)
		return client.Show(std, c, view, func(w io.Writer) error { return writeDiagnosis(w, view, findings.Readable(found.Status.GetMap())) }, view.verdict(*strict))
	})
}

// doctorView is the output of skerry doctor. The order of its fields is part of the JSON output format.
type doctorView struct {
	ClusterID  string `json:"cluster_id"`
	NodesAlive int    `json:"nodes_alive"`
	Nodes      int    `json:"nodes"`
	// Unheard counts the nodes whose liveness is still unknown, because the directory's leader has just taken over.
	Unheard  int           `json:"nodes_not_known_yet,omitempty"`
	Critical int           `json:"critical"`
	Warnings int           `json:"warnings"`
	Infos    int           `json:"infos"`
	Findings []findingView `json:"findings"`
	Plan     []string      `json:"plan"`
	// Whole is true if the directory's leader responded. The node counts are valid only then.
	Whole    bool         `json:"directory_answered"`
	Headline headlineView `json:"headline"`
	// Migration is set while a mirror has reserved the bucket.
	Migration *diagnosis.Migration `json:"migration,omitempty"`

	headline diagnosis.Verdict
	folded   []*nodev1.Finding
}

type headlineView struct {
	Level       diagnosis.Level `json:"level"`
	Cause       string          `json:"cause"`
	Effect      string          `json:"effect"`
	AddsFail    bool            `json:"adds_fail"`
	QueriesFail bool            `json:"queries_fail"`
	Measured    string          `json:"measured,omitempty"`
}

type findingView struct {
	Severity    string `json:"severity"`
	Code        string `json:"code"`
	Subject     string `json:"subject"`
	Cause       string `json:"cause"`
	Consequence string `json:"consequence"`
	Command     string `json:"command"`
}

func newDoctorView(found *diagnosis.Survey) doctorView {
	state := clusterstate.State{ClusterStateResponse: found.State}
	view := doctorView{
		ClusterID: cmp.Or(state.GetMap().GetCluster().GetClusterId(), found.Status.GetMap().GetCluster().GetClusterId()),
		Findings:  []findingView{}, Plan: append([]string{}, state.GetPlan()...), Whole: state.Whole(), headline: found.Verdict(),
	}
	view.Migration = found.Migration()
	v := view.headline
	view.Headline = headlineView{v.Level, v.Cause, v.Effect, v.AddsFail, v.QueriesFail, v.Measured}
	if view.Whole {
		for _, node := range state.Present() {
			view.Nodes++
			if state.Live(node.GetNodeId()).GetAlive() {
				view.NodesAlive++
			} else if state.Live(node.GetNodeId()).GetUnheard() {
				view.Unheard++
			}
		}
	}
	findings := found.Findings()
	slices.SortStableFunc(findings, func(a, b *nodev1.Finding) int {
		return cmp.Or(diagnosis.CompareFindings(a, b), strings.Compare(a.GetSubject(), b.GetSubject()))
	})
	view.folded = diagnosis.Fold(findings)
	for _, f := range findings {
		switch f.GetSeverity() {
		case nodev1.Finding_SEVERITY_CRITICAL:
			view.Critical++
		case nodev1.Finding_SEVERITY_WARNING:
			view.Warnings++
		default:
			view.Infos++
		}
		view.Findings = append(view.Findings, findingView{
			output.EnumName(f.GetSeverity().String(), "SEVERITY_"), f.GetCode(), f.GetSubject(), f.GetCause(), f.GetConsequence(), f.GetCommand(),
		})
	}
	return view
}

// verdict returns an error if the findings call for a non-zero exit code.
func (v doctorView) verdict(strict bool) error {
	switch {
	case v.Critical > 0:
		return fmt.Errorf("%s", output.Plural(uint64(v.Critical), "critical finding"))
	case v.headline.Outage: // The directory may see nothing critical, while this router cannot reach a leader.
		return errors.New(v.headline.Effect)
	case strict && v.Warnings > 0:
		return fmt.Errorf("%s", output.Plural(uint64(v.Warnings), "warning"))
	}
	return nil
}

func writeDiagnosis(w io.Writer, view doctorView, readable func(string) string) error {
	var text strings.Builder
	part := func(name, value string) {
		if value != "" {
			fmt.Fprintf(&text, "  %-12s %s\n", name, readable(value))
		}
	}
	if v := view.headline; v.Level != diagnosis.Good {
		fmt.Fprintln(&text, readable(diagnosis.Sentence(v.Cause)+" "+diagnosis.Sentence(v.Effect)))
		part("measured", v.Measured)
		for _, node := range v.Nodes {
			part("node", node)
		}
		if len(v.Tenants) > 0 {
			part("tenants", strings.Join(v.Tenants, ", ")+", and perhaps others")
		}
		for _, fact := range v.Evidence {
			part("abnormal", fact)
		}
		part("do", v.Remedy)
		text.WriteString("\n")
	}
	for _, f := range view.folded {
		severity := strings.TrimPrefix(f.Severity.String(), "SEVERITY_")
		fmt.Fprintf(&text, "%s: %s: %s\n", severity, output.Printable(readable(f.Subject)), output.Printable(output.OneLine(f.Code)))
		part("cause", f.Cause)
		part("consequence", f.Consequence)
		part("do", f.Command)
		text.WriteString("\n")
	}
	_, err := fmt.Fprintln(w, text.String()+output.Plan("", view.Plan, "\n")+view.summary())
	return err
}

func (v doctorView) summary() string {
	found := "nothing found"
	if len(v.Findings) > 0 {
		found = fmt.Sprintf("%d critical, %s, %d for information", v.Critical, output.Plural(uint64(v.Warnings), "warning"), v.Infos)
	} else if v.headline.Level == diagnosis.Warning {
		found = "no finding yet"
	}
	if !v.Whole {
		return found + "; the directory group did not report its findings"
	}
	text := fmt.Sprintf("cluster %s: %s; %d of %s alive", output.Printable(v.ClusterID), found, v.NodesAlive, output.Plural(uint64(v.Nodes), "node"))
	if v.Unheard > 0 {
		text += fmt.Sprintf(", %d not known yet", v.Unheard)
	}
	return text
}
