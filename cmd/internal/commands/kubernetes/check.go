package kubernetes

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/config/clustersettings"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/overrides"
)

func checkCommand() cli.Command {
	return cli.Command{
		Name: "kubernetes check", Args: "-- node|router FLAGS", Summary: "check the values of a Helm release before any pod changes",
		Detail: "The Helm chart runs this with the new image before each install and upgrade. It changes nothing.\n",
		Setup: func(set *flag.FlagSet) cli.Action {
			dir := set.String("dir", "/etc/skerry/check", "`DIR` with node.yaml, router.yaml and overrides.yaml")
			var settings []string
			set.Func("set", "`NAME=VALUE` a cluster-wide setting; repeat the flag for several", func(setting string) error {
				settings = append(settings, setting)
				return nil
			})
			return func(ctx context.Context, std cli.Streams, args []string) error {
				if len(args) == 0 || args[0] != string(config.CommandNode) && args[0] != string(config.CommandRouter) {
					return flags.Usagef("give the server's command, node or router, and its flags")
				}
				r := &release{std: std}
				err := errors.Join(r.checkServer(*dir, args), checkOverrides(*dir), r.checkSettings(ctx, settings))
				if err == nil {
					r.say("found no error in the values")
				}
				return err
			}
		},
	}
}

// unexpanded matches what Kubernetes leaves in an argument for an unknown variable.
var unexpanded = regexp.MustCompile(`\$\([\w.-]+\)`)

func (r *release) checkServer(dir string, args []string) error {
	_, _, err := config.Explain(config.Command(args[0]), filepath.Join(dir, args[0]+".yaml"), args[1:], r.std.Env)
	// Hooks run before the secrets of the same release are created or updated.
	if name := unexpanded.FindString(strings.Join(args, " ")); name != "" && err != nil {
		err = fmt.Errorf("the variable %s %w", name, config.ErrUnset)
	}
	if errors.Is(err, config.ErrUnset) {
		r.say("config and extraArgs were not checked: %v", err)
		return nil
	}
	if err != nil {
		return fmt.Errorf("config or extraArgs: %w", err)
	}
	return nil
}

func checkOverrides(dir string) error {
	parsed, err := overrides.Load(filepath.Join(dir, "overrides.yaml"))
	if err == nil && parsed.FaultCount > 0 {
		return errors.New(strings.Join(parsed.Faults, "; "))
	}
	return err
}

// checkSettings also checks that the cluster's data format has the settings, if there is a cluster and it responds.
func (r *release) checkSettings(ctx context.Context, settings []string) error {
	if len(settings) == 0 {
		return nil
	}
	format := uint32(clusterv1.MaxFormat)
	if state, err := r.state(ctx); err == nil && state.GetMap().GetCluster() != nil {
		format = state.GetMap().GetCluster().FormatOrFirst()
	}
	return clustersettings.Check(settings, format)
}
