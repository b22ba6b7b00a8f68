package kubernetes

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/config/clustersettings"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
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
				_, _, err := overrides.Check(filepath.Join(*dir, "overrides.yaml"))
				err = errors.Join(r.checkServer(ctx, *dir, args), err, r.checkSettings(ctx, settings))
				if err == nil {
					r.say("found no error in the values")
				}
				return err
			}
		},
	}
}

var (
	// unexpanded matches what Kubernetes leaves in an argument for an unknown variable.
	unexpanded        = regexp.MustCompile(`\$\([\w.-]+\)`)
	unexpandedBackend = regexp.MustCompile(`-storage\.backend[= ]` + unexpanded.String())
)

// checkServer checks a server's config and flags. Hooks run before the secrets and config maps of the same release are created or
// updated, so it tolerates their absence, unless that could hide an upgrade without storage (invariant "Storage is chosen").
func (r *release) checkServer(ctx context.Context, dir string, args []string) error {
	command, line := config.Command(args[0]), strings.Join(args, " ")
	own := otherConfigFile(command, args[1:])
	ownStorage, env := false, r.std.Env
	if own != "" {
		if err := r.checkAdminPort(command, own, args[1:]); err != nil {
			return err
		}
		_, err := config.Explain(command, own, args[1:], r.std.Env)
		if err == nil {
			return nil
		}
		ownStorage = errors.Is(err, config.ErrUnset) && !errors.Is(err, config.ErrNoStorage)
		// Failing would refuse the very upgrade that repairs the file.
		r.say("%s was not checked, because this release may create or change it; for now: %v", own, err)
		// The chart's file is empty, so the variables of the user's file would count as unread.
		env = func(string) (string, bool) { return "", false }
	}
	_, err := config.Explain(command, filepath.Join(dir, args[0]+".yaml"), args[1:], env)
	noStorage := errors.Is(err, config.ErrNoStorage) || unexpandedBackend.MatchString(line)
	if name := unexpanded.FindString(line); name != "" && err != nil {
		err = fmt.Errorf("the variable %s %w", name, config.ErrUnset)
	}
	switch {
	case ownStorage && noStorage: // The flags are valid, and the file chooses the storage.
	case own != "" && noStorage:
		if slices.ContainsFunc(r.runningNodes(ctx), func(n *adminv1.NodeDLQ) bool { return n.GetStatus().GetObjectsUnset() }) {
			return fmt.Errorf("%w on the running nodes, and this job finds none in %s: put Pyroscope's storage section in that file, "+
				"and restart the nodes before you upgrade them; or choose the storage in extraArgs", config.ErrNoStorage, own)
		}
	case errors.Is(err, config.ErrUnset):
		r.say("config and extraArgs were not checked: %v", err)
		if noStorage && len(r.runningNodes(ctx)) > 0 {
			return fmt.Errorf("%w while a variable is unset: create or update its secret before the upgrade, "+
				"or write the storage's backend or directory without a variable", config.ErrNoStorage)
		}
	case err != nil:
		return fmt.Errorf("config or extraArgs: %w", err)
	}
	return nil
}

// noHiddenPort is the flag with which the chart overrides an admin port that its network policy would not know.
const noHiddenPort = "-admin.address="

// checkAdminPort refuses a config file of the user's own whose admin port the chart would override.
func (r *release) checkAdminPort(command config.Command, file string, args []string) error {
	at := slices.Index(args, noHiddenPort)
	if at < 0 {
		return nil
	}
	server, _ := config.Explain(command, file, slices.Concat(args[:at], args[at+1:]), r.std.Env) // checkServer reports the error.
	host, port, err := net.SplitHostPort(server.AdminAddress)
	if err != nil {
		return nil
	}
	if ip, _ := r.std.Env("POD_IP"); host != "" && host == ip { // That is the address of this job.
		host = "$(POD_IP)"
	}
	return fmt.Errorf("the network policy cannot close the admin port that %s names: add -admin.address=%s to the %s's extraArgs",
		file, net.JoinHostPort(host, port), command)
}

// otherConfigFile returns the file that extraArgs name in place of the chart's, which comes first, or "" if there is none.
func otherConfigFile(command config.Command, args []string) string {
	set := config.Flags(command)
	_, _ = flags.Parse(set, args) // config.Explain reports the error.
	file := set.Lookup("config.file").Value.String()
	first := slices.IndexFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "-config.file=") })
	if first >= 0 && args[first] == "-config.file="+file {
		return ""
	}
	return file
}

// runningNodes returns what the nodes report about their storage. It returns nothing before a first install, and while the
// cluster is down, so that an upgrade can repair it.
func (r *release) runningNodes(ctx context.Context) []*adminv1.NodeDLQ {
	c, conn, err := r.dial()
	if err != nil {
		return nil
	}
	defer conn.Close()
	status, _ := client.Call(ctx, c, adminv1.NewAdminServiceClient(conn).GetDLQStatus, &adminv1.GetDLQStatusRequest{})
	return status.GetNodes()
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
