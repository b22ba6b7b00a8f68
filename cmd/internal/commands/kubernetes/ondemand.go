package kubernetes

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"path/filepath"

	"github.com/skerrydb/skerry/cmd/internal/base/signpost"
	"github.com/skerrydb/skerry/cmd/internal/cli"
)

func stopCommand() cli.Command {
	return cli.Command{
		Name: "kubernetes stop", Summary: "end the wait of a terminating pod's node for a quorum",
		Detail: "Run this with kubectl exec. The node stops cleanly, although groups lose their quorum.\n",
		Setup: func(set *flag.FlagSet) cli.Action {
			dir := set.String("data-dir", "/data/skerry", "`DIR` the node's data directory")
			return cli.NoArgs(func(_ context.Context, std cli.Streams) error {
				conn, err := net.Dial("unix", filepath.Join(*dir, signpost.StopSocket))
				if err != nil {
					return fmt.Errorf("found no node that waits to stop: delete the pod first, and run this command in it (%w)", err)
				}
				fmt.Fprintln(std.Out, "the node no longer waits for a quorum, and stops")
				return conn.Close()
			})
		},
	}
}

func testCommand(table []cli.Command) cli.Command {
	return cli.Command{
		Name: "kubernetes test", Summary: "check that all pods of nodes are ready, and run skerry doctor",
		Detail: "helm test runs this. It also hands the test's pod to the StatefulSet, so that both are deleted\ntogether.\n",
		Setup: func(set *flag.FlagSet) cli.Action {
			r := &release{table: table}
			set.StringVar(&r.name, "statefulset", "skerry", "`NAME` of the nodes' stateful set")
			folder := set.String("service-account", accountFolder, "`DIR` with the token, ca.crt and namespace for the API of Kubernetes")
			return cli.NoArgs(func(ctx context.Context, std cli.Streams) error {
				r.std = std
				return errors.Join(r.checkPods(ctx, *folder), r.run(ctx, "doctor"))
			})
		},
	}
}

func (r *release) checkPods(ctx context.Context, folder string) error {
	a, err := openAPI(r.std.Env, folder)
	if err != nil {
		return err
	}
	set, err := a.statefulSet(ctx, r.name)
	if err != nil {
		return err
	}
	// Make the StatefulSet this pod's owner, so that helm uninstall deletes the pod. The chart cannot: the set has no id when it is rendered.
	owner := fmt.Appendf(nil, `{"metadata":{"ownerReferences":[{"apiVersion":"apps/v1","kind":"StatefulSet","name":%q,"uid":%q}]}}`, r.name, set.Metadata.UID)
	if _, err := a.call(ctx, http.MethodPatch, "/api/v1/namespaces/"+a.namespace+"/pods/"+r.name+"-test", owner); err != nil {
		r.say("helm uninstall will leave this pod behind: %v", err)
	}
	pods, err := a.pods(ctx, set)
	for ordinal := 0; err == nil && ordinal < set.Spec.Replicas; ordinal++ {
		if p := pods[r.pod(ordinal)]; !p.ready() || p.Metadata.DeletionTimestamp != "" {
			err = fmt.Errorf("pod %s is missing, terminating or not ready; see: kubectl get pods", r.pod(ordinal))
		}
	}
	return err
}
