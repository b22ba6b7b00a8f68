package cluster

import (
	"cmp"
	"context"
	"flag"
	"io"

	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/change"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	"github.com/skerrydb/skerry/cmd/internal/config/clustersettings"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

func settingsCommand() cli.Command {
	return cli.Command{
		Name: "settings", Summary: "show the cluster-wide settings",
		Setup: func(set *flag.FlagSet) cli.Action {
			return setUpCluster(set, func(std cli.Streams, c *client.Client, state clusterstate.State) error {
				view := settingsView{clustersettings.Views(state.GetMap())}
				if c.Format.Value == "yaml" {
					_, err := io.WriteString(std.Out, clustersettings.FormatFile(view.Settings))
					return err
				}
				return client.Show(std, c, view, view.write, nil)
			}, client.FormatCSV, "yaml")
		},
	}
}

type settingsView struct {
	Settings []clustersettings.View `json:"settings"`
}

func (v settingsView) write(w io.Writer) error {
	table := output.NewGrid("SETTING", "VALUE", "FROM", "MEANING")
	for _, s := range v.Settings {
		if !output.WantsCSV(w) {
			s.Value = s.Shown()
		}
		table.Row(s.Name, s.Value, s.From, s.Meaning)
	}
	return table.Write(w)
}

func settingsSetCommand() cli.Command {
	return cli.Command{
		Name: "settings set", Args: "[NAME=VALUE...]", Summary: "change cluster-wide settings",
		Detail: "The value \"default\" goes back to the default. Names and values: see skerry settings\n" +
			"All values take effect together, or none does. Settings that are not named stay.\n\n" + change.Help,
		Setup: setUpSettingsSet,
	}
}

func setUpSettingsSet(set *flag.FlagSet) cli.Action {
	ch := change.Flags(set)
	file := set.String("file", "", "`FILE` YAML file with settings, which arguments override; for its form, see: skerry settings -o yaml")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if *file == "" && flags.Given(set, "file") {
			return flags.Usagef("-file is empty: give the name of a file, or leave the flag out")
		}
		inFile, err := clustersettings.ReadFile(*file, std.Env)
		if err != nil {
			return err
		}
		args = append(inFile, args...)
		// Validate the arguments before connecting, so that usage errors are reported even without a cluster.
		if err := clustersettings.Change(&clusterv1.Settings{}, args); err != nil {
			return err
		}
		return ch.RunOnState(ctx, std, func(state clusterstate.State) (*change.Plan, error) {
			before := cmp.Or(state.GetMap().GetCluster().GetSettings(), &clusterv1.Settings{})
			settings := proto.CloneOf(before)
			if err := clustersettings.Change(settings, args); err != nil {
				return nil, err
			}
			// Check the data format here, because a leader of an older release would store unknown settings without an error.
			if err := settings.Check(state.GetMap().GetCluster().FormatOrFirst()); err != nil {
				return nil, err
			}
			if proto.Equal(settings, before) {
				return &change.Plan{Nothing: "the settings already have these values"}, nil
			}
			warnOfZones(std, state, settings)
			return &change.Plan{Action: func(request *nodev1.OperateRequest) {
				request.Action = &nodev1.OperateRequest_ChangeSettings{ChangeSettings: &raftlogv1.ChangeSettings{Settings: settings, Before: before}}
			}}, nil
		})
	}
}
