package membership

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

const (
	// Between attempts to find the cluster, and to register with it.
	meetInterval     = time.Second
	registerInterval = 200 * time.Millisecond
	// Between greetings once the node is registered: addresses spread by them
	// while the directory is away.
	greetInterval = 10 * time.Second
	meetTimeout   = 2 * time.Second
	// What a start may be held up by nodes that hang.
	askAroundTimeout = time.Second
	// What the owner of a data directory has to answer, before it counts as gone.
	twinTimeout = 500 * time.Millisecond
	// How often a node that waits says so.
	waitingLog = 30 * time.Second
)

// joiner finds the node's cluster and makes the node known there.
type joiner struct {
	*common
	registrar registrar
	// Makes the node part of a cluster.
	become   func(func(cluster.Identity) (cluster.Identity, error), *clusterv1.RangeMap) error
	attempts attempts
	missed   missedAddresses
	// The node says hello to all others.
	greeting atomic.Bool
}

// run introduces the node to others: until it is part of a cluster, until that
// cluster knows its present addresses, and from then on now and then.
//
//	waiting ──Found, or a cluster at Join──► member ──Join accepted──► registered
func (j *joiner) run(ctx context.Context) {
	said := time.Now().Add(-waitingLog + 5*time.Second) // an election may be all that is missing
	var greeted time.Time
	for ctx.Err() == nil {
		switch {
		case j.cluster.ClusterID() == "":
			j.greetBeside(ctx)
			err := j.lookForCluster(ctx)
			j.attempts.note(err)
			if err != nil && time.Since(said) > waitingLog {
				said = time.Now()
				j.log.Info("the node has no cluster yet", zap.Strings("join", j.options.Join), zap.Error(j.waiting()))
			}
			loops.Pause(ctx, meetInterval)
		case !j.registered.Load():
			j.greetBeside(ctx)
			err := j.register(ctx)
			j.attempts.note(err)
			if err == nil {
				j.registered.Store(true)
				loops.Wake(j.beat) // who is registered is alive, and need not wait to say so
				continue
			}
			if time.Since(said) > waitingLog && ctx.Err() == nil {
				said = time.Now()
				j.log.Info("not registered with the cluster yet", zap.Error(err))
			}
			loops.Pause(ctx, registerInterval)
		default:
			if time.Since(greeted) >= greetInterval {
				greeted = time.Now()
				j.greet(ctx, sample(j.allAddresses(ctx), 1))
			} else {
				j.greet(ctx, sample(j.missed.among(ctx, j.allAddresses), missedPerRound))
			}
			loops.Pause(ctx, missedInterval)
		}
	}
}

// greet says hello to nodes, all at the same time, and learns what they know. A node
// that the cluster has moved on from ends.
func (j *joiner) greet(ctx context.Context, addresses []string) {
	j.refused(j.hello(ctx, j.cluster.Record, addresses))
}

// greetBeside greets all known nodes in the background, once at a time: nodes that hang
// must not hold up a registration.
func (j *joiner) greetBeside(ctx context.Context) {
	if !j.greeting.CompareAndSwap(false, true) {
		return
	}
	j.background.Go(func() {
		defer j.greeting.Store(false)
		j.greet(ctx, j.allAddresses(ctx))
	})
}

// hello returns a refusal, if any of the nodes knows that the cluster has moved on
// from the node as it is described.
func (j *joiner) hello(ctx context.Context, self *clusterv1.Node, addresses []string) error {
	ctx, cancel := context.WithTimeout(ctx, meetTimeout)
	defer cancel()
	var all sync.WaitGroup
	var mu sync.Mutex
	var refusal error
	for _, address := range addresses {
		all.Go(func() {
			own := j.cluster.ClusterID()
			var answer *nodev1.HelloResponse
			client, err := j.cluster.Stranger(address)
			if err == nil {
				answer, err = client.Hello(ctx, &nodev1.HelloRequest{Node: self, ClusterId: own})
			}
			if own != "" && slices.Contains(answer.GetPredecessors(), own) {
				err = j.cluster.MarkSuperseded(answer.GetClusterId())
				// Other addresses may hang, and the node must not acknowledge adds meanwhile.
				cancel()
			}
			if isRefusal(err) {
				mu.Lock()
				defer mu.Unlock()
				refusal = err
			}
			missed := err != nil || answer.GetClusterId() != own
			j.missed.note(address, missed)
			if missed {
				return
			}
			j.cluster.Book.Learn(answer.GetNode())
			j.cluster.Book.Learn(answer.GetNodes()...)
		})
	}
	all.Wait()
	return refusal
}

// askAround asks, before any replica starts, whether the cluster has moved on from
// this data directory: a replica on an old copy of it has forgotten what it
// acknowledged and whom it voted for. This start was never registered, so if as many
// are known, the last one was elsewhere: it asks as of the start before, and without
// addresses, which nobody may learn yet. Nodes that do not answer at once do not count:
// when a whole cluster starts there may be none that knows anything.
func (j *joiner) askAround(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, askAroundTimeout)
	defer cancel()
	before := &clusterv1.Node{NodeId: j.cluster.Record.GetNodeId(), Boots: j.cluster.Record.GetBoots() - 1}
	refusal := j.cluster.CheckSuperseded()
	if refusal == nil {
		refusal = cluster.Outlived(j.cluster.Map(), before)
	}
	if refusal == nil {
		refusal = j.registrar.checkTwin(ctx, &nodev1.JoinRequest{Node: j.cluster.Record, ProcessId: j.options.ProcessID})
	}
	if refusal == nil {
		refusal = j.hello(ctx, before, j.allAddresses(ctx))
	}
	if refusal == nil {
		return nil
	}
	if errors.Is(refusal, fault.ErrSuperseded) {
		return fmt.Errorf("%w %s: %w", fault.ErrDataDir, j.options.DataDir, refusal)
	}
	return fmt.Errorf("%w %s: the cluster refuses it: %w", fault.ErrDataDir, j.options.DataDir, fault.ReadRefusal(refusal))
}

// register makes the node's present addresses known.
func (j *joiner) register(ctx context.Context) error {
	if g := j.host.Replica(clusterv1.DirectoryGroup); g != nil {
		attempt, cancel := context.WithTimeout(ctx, meetTimeout)
		defer cancel()
		_, err := j.registrar.admitNode(attempt, &nodev1.JoinRequest{Node: j.cluster.Record, ClusterId: j.cluster.ClusterID(), ProcessId: j.options.ProcessID})
		if err == nil {
			return nil
		}
		if j.refused(err) {
			return err
		}
	}
	addresses := append(j.directoryAddresses(), j.joinAddresses(ctx)...)
	if len(addresses) == 0 {
		return errors.New("no other node is known")
	}
	m, err := j.askToJoin(ctx, addresses[rand.IntN(len(addresses))])
	if err != nil {
		j.refused(err)
		return err
	}
	j.takeMap(m)
	return nil
}

// refused reports a cluster that does not want the node: the process must end.
func (c *common) refused(err error) bool {
	if !isRefusal(err) {
		return false
	}
	if refusal := fault.ReadRefusal(err); errors.Is(refusal, fault.ErrRemoved) || errors.Is(refusal, fault.ErrSuperseded) {
		c.options.Node.Fail(refusal)
		return true
	}
	c.options.Node.Fail(fmt.Errorf("the cluster refuses this node: %s", status.Convert(err).Message()))
	return true
}

// isRefusal tells a refusal for good from a failure that passes.
func isRefusal(err error) bool {
	return status.Code(err) == codes.FailedPrecondition || errors.Is(err, fault.ErrUnwanted) || errors.Is(err, fault.ErrSuperseded)
}
