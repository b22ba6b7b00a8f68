package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// resolveTimeout bounds the lookup of the names in Options.Join.
const resolveTimeout = 500 * time.Millisecond

// joinTargets caches the addresses that Options.Join resolves to. DNS records change, so the names are resolved again, at most once
// per meetInterval.
type joinTargets struct {
	mu        sync.Mutex
	at        time.Time
	addresses []string
}

func (c *common) joinAddresses(ctx context.Context) []string {
	if c.options.Resolve == nil || len(c.options.Join) == 0 {
		return c.options.Join
	}
	c.joinTargets.mu.Lock()
	defer c.joinTargets.mu.Unlock()
	if c.joinTargets.addresses == nil || time.Since(c.joinTargets.at) >= meetInterval {
		ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
		defer cancel()
		c.joinTargets.addresses, c.joinTargets.at = c.options.Resolve(ctx, c.options.Join), time.Now()
	}
	return c.joinTargets.addresses
}

type helloResult struct {
	address string
	hello   *nodev1.HelloResponse
	err     error
}

// helloAll sends Hello to all join addresses in parallel. The result omits this node, and the nodes of superseded clusters.
func (j *joiner) helloAll(ctx context.Context) []helloResult {
	ctx, cancel := context.WithTimeout(ctx, meetTimeout)
	defer cancel()
	var all sync.WaitGroup
	addresses := j.joinAddresses(ctx)
	found := make([]helloResult, len(addresses))
	for i, address := range addresses {
		all.Go(func() {
			client, err := j.cluster.Stranger(address)
			if err == nil {
				found[i].hello, err = client.Hello(ctx, &nodev1.HelloRequest{})
			}
			found[i].address, found[i].err = address, cmp.Or(err, found[i].hello.GetNode().CheckRelease())
		})
	}
	all.Wait()
	var others []helloResult
	for _, d := range found {
		superseded := slices.ContainsFunc(found, func(other helloResult) bool {
			return slices.Contains(other.hello.GetPredecessors(), d.hello.GetClusterId())
		})
		if d.hello.GetNode().GetNodeId() != j.cluster.ID() && !superseded {
			others = append(others, d)
		}
	}
	return others
}

// outsideError means that a cluster was found but has not admitted the node.
type outsideError struct {
	clusterID, address string
	cause              error
}

func (e *outsideError) Error() string {
	return fmt.Sprintf("cluster %s, found at %s, has not let this node in yet: %s", e.clusterID, e.address, status.Convert(e.cause).Message())
}

func (e *outsideError) Unwrap() error { return e.cause }

// lookForCluster joins the cluster of a node at one of the join addresses. It returns an outsideError if it finds a cluster but cannot
// join it.
func (j *joiner) lookForCluster(ctx context.Context) error {
	if len(j.options.Join) == 0 {
		return errors.New("no join addresses are set")
	}
	var outside error
	faults := []error{errors.New("no cluster at the addresses of -join")}
	found := j.helloAll(ctx)
	if err := oneCluster(found); err != nil {
		return err
	}
	for _, d := range found {
		switch {
		case d.err != nil:
			faults = append(faults, fmt.Errorf("%s: %s", d.address, status.Convert(d.err).Message()))
			continue
		case d.hello.GetClusterId() == "":
			faults = append(faults, fmt.Errorf("%s: that node also has no cluster yet", d.address))
			continue
		}
		m, err := j.askToJoin(ctx, d.address)
		if err == nil {
			return j.become(func(id cluster.Identity) (cluster.Identity, error) {
				return id.Join(j.options.DataDir, m.GetCluster().GetClusterId(), 0)
			}, m)
		}
		outside = &outsideError{d.hello.GetClusterId(), d.address, err}
	}
	return cmp.Or(outside, errors.Join(faults...))
}

// oneCluster fails if the join addresses lead to different clusters, which can happen when an address is reused.
func oneCluster(found []helloResult) error {
	var first helloResult
	for _, d := range found {
		id := d.hello.GetClusterId()
		switch {
		case id == "":
		case first.hello == nil:
			first = d
		case id != first.hello.GetClusterId():
			return &outsideError{first.hello.GetClusterId(), first.address,
				fmt.Errorf("the node at %s belongs to cluster %s: list only nodes of one cluster in -join", d.address, id)}
		}
	}
	return nil
}

func (j *joiner) askToJoin(ctx context.Context, address string) (*clusterv1.RangeMap, error) {
	client, err := j.cluster.Stranger(address)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, j.host.Stretch(meetTimeout))
	defer cancel()
	answer, err := client.Join(ctx, &nodev1.JoinRequest{Node: j.cluster.Record, ClusterId: j.cluster.ClusterID(), ProcessId: j.options.ProcessID})
	if err != nil {
		return nil, err
	}
	if answer.GetMap() == nil {
		return nil, fmt.Errorf("%w: the node has no range map yet", fault.ErrNotReady)
	}
	return answer.GetMap(), nil
}

// checkBeside refuses to create a cluster on a node whose join addresses lead to another cluster. The node may be a member of that
// cluster that has lost its disk. If it created a new, empty cluster, some clients would write to that one. Unreachable addresses are
// ignored, and so are clusters that the new cluster supersedes.
func (j *joiner) checkBeside(ctx context.Context, created *clusterv1.Cluster) error {
	for _, d := range j.helloAll(ctx) {
		if other := d.hello.GetClusterId(); other != "" && other != created.GetClusterId() && !created.Supersedes(other) {
			beside := &outsideError{other, d.address, errors.New("the node retries every second")}
			errors.As(j.attempts.last(), &beside)
			return fmt.Errorf("%w: %w; to create another cluster with this node, restart the node without any address of an existing cluster in -join",
				fault.ErrUnwanted, beside)
		}
	}
	return nil
}
