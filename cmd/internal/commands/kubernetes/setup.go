package kubernetes

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

const setupDetail = `The Helm chart runs this with each install and upgrade. Until all pods are updated and ready, it
deletes pods that are both outdated and broken, unless the new revision fails too. The StatefulSet
would replace them last. With -groups it creates the cluster if there is none, as
skerry init -unattended does. It then passes the arguments to skerry settings set. With -rebalance
it finally runs skerry rebalance start -wait, if nodes have joined or left.

` + connectionHelp

// changeRetry is how long a refused rebalance or setting is retried. The cluster may refuse them right after nodes have restarted.
const changeRetry = 2 * time.Minute

type setup struct {
	release
	groups, streamGroups int
	rebalance            bool
	accountFolder        string

	api       *api
	revisions revisions
	founded   bool
	// revived holds the pods that this command has deleted, so that they are recreated, because the cluster had removed their nodes.
	// Each pod is deleted only once for that reason, in case an operator is removing the node on purpose.
	revived map[string]bool
}

func setupCommand(table []cli.Command) cli.Command {
	return cli.Command{
		Name: "kubernetes setup", Summary: "bring a Helm release up: replace broken pods, create the cluster, scale out", Detail: setupDetail,
		Args: "[NAME=VALUE...]",
		Setup: func(set *flag.FlagSet) cli.Action {
			s := &setup{release: release{table: table}, revived: map[string]bool{}}
			s.revisions.worked = map[string]bool{}
			s.declare(set)
			set.StringVar(&s.revisions.release, "release", "", "`ID` end without further changes once the StatefulSet's annotation "+
				releaseAnnotation+" is no longer this")
			set.IntVar(&s.groups, "groups", 0, "`N` number of data groups for a new cluster; with 0, no cluster is created")
			set.IntVar(&s.streamGroups, "streams.groups", 0, "`N` number of groups that share the streams; 0 is automatic")
			set.BoolVar(&s.rebalance, "rebalance", false, "adapt the number of groups and rebalance, if nodes have joined or left")
			set.StringVar(&s.accountFolder, "service-account", accountFolder, "`DIR` with the token, ca.crt and namespace for the API of Kubernetes")
			return s.run
		},
	}
}

func (s *setup) run(ctx context.Context, std cli.Streams, args []string) (err error) {
	err = s.begin(std, nil)
	if err == nil {
		s.api, err = openAPI(std.Env, s.accountFolder)
	}
	if err != nil {
		return err
	}
	err = retry(ctx, s.timeout, func() error {
		err := s.step(ctx)
		if err != nil && !final(err) {
			s.say("waiting: %v", err)
		}
		return err
	})
	if err != nil {
		return err
	}
	s.say("all pods are updated and ready")
	// The settings come first, because they govern the rebalance. A wrong one fails the job, but leaves no new node idle.
	if len(args) > 0 {
		command := append([]string{"settings", "set", "-reason", "the Helm release's settings"}, args...)
		err = s.change(ctx, func() error { return s.release.run(ctx, command...) })
	}
	if !s.rebalance {
		return err
	}
	return errors.Join(err, s.change(ctx, func() error { return s.scaleOut(ctx) }))
}

// change retries a change of the cluster, as long as the job's release is the current one.
func (s *setup) change(ctx context.Context, attempt func() error) error {
	return retry(ctx, changeRetry, func() error {
		if _, err := s.ownSet(ctx); err != nil {
			return err
		}
		return attempt()
	})
}

func (s *setup) ownSet(ctx context.Context) (statefulSet, error) {
	set, err := s.api.statefulSet(ctx, s.name)
	if err != nil {
		return set, err
	}
	return set, s.revisions.follow(set)
}

// step deletes stuck pods, and creates the cluster when enough pods run. It returns nil once all pods are updated and ready.
func (s *setup) step(ctx context.Context) error {
	set, err := s.ownSet(ctx)
	if err != nil {
		return err
	}
	pods, err := s.api.pods(ctx, set)
	if err != nil {
		return err
	}
	s.revisions.observe(pods)
	var missing []string
	running := 0 // number of consecutive pods, from ordinal 0, that run the new revision
	for ordinal := range set.Spec.Replicas {
		p, exists := pods[s.pod(ordinal)]
		stays := exists && p.Metadata.DeletionTimestamp == ""
		updated := stays && p.revision() == set.Status.UpdateRevision
		s.founded = s.founded || p.ready()
		if updated && p.node().State.Running != nil && running == ordinal {
			running++
		}
		if !updated || !p.ready() {
			missing = append(missing, s.pod(ordinal))
		}
		if stays && !p.ready() && (updated || s.revisions.mayExchange(p, pods, time.Now())) {
			err = errors.Join(err, s.replace(ctx, p, updated))
		}
	}
	if err == nil && !s.founded && s.groups > 0 && running >= s.founders() {
		err = s.found(ctx)
	}
	if err == nil && len(missing) > 0 {
		err = fmt.Errorf("these pods are not updated or not ready: %s; see their logs, and: kubectl describe pod", strings.Join(missing, ", "))
	}
	return err
}

// replace deletes a pod that is not ready, if a new pod could help: the pod is outdated, or its node was removed.
func (s *setup) replace(ctx context.Context, p pod, updated bool) error {
	name := p.Metadata.Name
	switch {
	case !updated:
		s.say("deleting pod %s: it is not ready, and runs an earlier revision", name)
	case p.removed() && !s.revived[name]:
		s.revived[name] = true
		s.say("deleting pod %s: its node was removed from the cluster, and can rejoin only from a new pod", name)
	default:
		return nil
	}
	return s.api.delete(ctx, p)
}

// founders returns the number of pods that create the cluster. The others join it.
func (s *setup) founders() int {
	if s.replicas < 3 {
		return 1
	}
	return 3
}

func (s *setup) found(ctx context.Context) error {
	var nodes []string
	for ordinal := range s.founders() {
		nodes = append(nodes, s.address(ordinal))
	}
	err := s.release.run(ctx, "init", "-unattended", "-wait=false", "-nodes", strings.Join(nodes, ","),
		"-groups", strconv.Itoa(s.groups), "-streams.groups", strconv.Itoa(s.streamGroups))
	s.founded = err == nil
	return err
}

func (s *setup) scaleOut(ctx context.Context) error {
	state, err := s.state(ctx)
	switch {
	case err != nil:
		return err
	case !state.Whole():
		return errors.New("the directory group does not answer; see: skerry doctor")
	case !resized(state):
		s.say("no node has joined or left since the last rebalance")
		return nil
	}
	err = clusterv1.CanRebalance(state.GetMap().GetCluster().FormatOrFirst())
	if err != nil {
		s.say("the groups are not rebalanced: %v", err)
		return nil
	}
	return s.release.run(ctx, "rebalance", "start", "-wait", "-wait-timeout", s.timeout.String(), "-reason", "the Helm release's number of replicas has changed")
}

// resized reports whether the number of nodes has changed since the last rebalance began. If there has been no rebalance, it
// compares with the cluster's creation instead. It also reports true while a rebalance that was not started automatically is
// running, so that a repeated Helm job waits for that rebalance.
func resized(state clusterstate.State) bool {
	last := state.GetRebalance().GetRebalance()
	since := max(state.GetMap().GetCluster().GetCreatedAt(), last.GetStartedAt())
	change := 0
	for _, node := range state.GetMap().GetNodes() {
		if node.GetJoinedAt() > since {
			change++
		}
		// Also count a node without an address as gone: it was replaced, and is about to be removed.
		if node.Gone() && node.GetStateSince() > since || !node.Gone() && node.GetApiAddress() == "" {
			change--
		}
	}
	return change != 0 || last.GetState() == clusterv1.Rebalance_STATE_RUNNING && !last.GetAutomatic()
}
