package membership

import (
	"context"
	"errors"
	"fmt"
	"math"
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
	// These are the delays between attempts to find the cluster, and between attempts to register with it.
	meetInterval     = time.Second
	registerInterval = 200 * time.Millisecond
	// greetInterval is the time between Hello calls once the node is registered. These calls spread node addresses while the directory
	// is unavailable.
	greetInterval = 10 * time.Second
	meetTimeout   = 2 * time.Second
	// askAroundTimeout limits how long hung nodes can delay this node's start.
	askAroundTimeout = time.Second
	// twinTimeout is how long another process with the same node id may take to respond before it is considered gone.
	twinTimeout = 500 * time.Millisecond
	// waitingLog is how often a waiting node logs what it is waiting for.
	waitingLog = 30 * time.Second
)

// joiner finds the node's cluster, and registers the node with it.
type joiner struct {
	*common
	// become makes the node a member of a cluster.
	become   func(func(cluster.Identity) (cluster.Identity, error), *clusterv1.RangeMap) error
	attempts attempts
	missed   missedAddresses
	// greeting is set while a round of greetBeside runs.
	greeting atomic.Bool
	// greeted holds the addresses that greetBeside has called since the node has a cluster. Only the running round uses it.
	greeted map[string]bool
}

// run contacts other nodes until this node has joined a cluster and has registered its current addresses. After that it only sends
// occasional Hello calls.
//
//	waiting ──Found, or a cluster at Join──► member ──Join accepted──► registered
func (j *joiner) run(ctx context.Context) {
	loggedAt := time.Now().Add(-waitingLog + 5*time.Second) // delay the first log line by 5 s, in case the node only waits for an election
	var greeted time.Time
	for ctx.Err() == nil {
		switch {
		case j.cluster.ClusterID() == "":
			j.greetBeside(ctx)
			err := j.lookForCluster(ctx)
			j.attempts.note(err)
			if err != nil && time.Since(loggedAt) > waitingLog {
				loggedAt = time.Now()
				j.log.Info("the node has no cluster yet", zap.Strings("join", j.options.Join), zap.Error(j.waiting()))
			}
			loops.Pause(ctx, meetInterval)
		case !j.registered.Load():
			j.greetBeside(ctx)
			err := j.register(ctx)
			j.attempts.note(err)
			if err == nil {
				j.registered.Store(true)
				loops.Wake(j.beat) // send a heartbeat at once, so that the node counts as alive
				continue
			}
			if time.Since(loggedAt) > waitingLog && ctx.Err() == nil {
				loggedAt = time.Now()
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

// greet sends Hello to the addresses in parallel, and learns the nodes that they know. If the cluster refuses this node permanently,
// the process exits.
func (j *joiner) greet(ctx context.Context, addresses []string) {
	j.refused(j.hello(ctx, j.cluster.Record, addresses))
}

// greetBeside greets other nodes in the background, so that hung nodes do not delay the registration. Only one such round runs at
// a time.
//
// Of the nodes that have already responded, a round greets at most one. Otherwise the calls after a restart of the whole cluster would
// grow with the square of the nodes. That one call reaches nodes that have restarted since, and no longer know this node's address.
func (j *joiner) greetBeside(ctx context.Context) {
	if !j.greeting.CompareAndSwap(false, true) {
		return
	}
	j.background.Go(func() {
		defer j.greeting.Store(false)
		member := j.cluster.ClusterID() != ""
		var due []string
		for i, address := range sample(j.allAddresses(ctx), math.MaxInt) {
			if i == 0 || !j.greeted[address] || j.missed.has(address) {
				due = append(due, address)
			}
			j.greeted[address] = member
		}
		j.greet(ctx, due)
	})
}

// hello sends Hello to the addresses in parallel, with the given description of this node. It returns a refusal if any node reports
// that the cluster no longer accepts this node.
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
				// Cancel the other Hello calls at once. They may hang, and this superseded node must not go on acknowledging AddBlock
				// calls while it waits for them.
				cancel()
			}
			// Only a node that is starting gives way to an outdated one, so that a forgotten node stops no other.
			outdated := answer.GetNode().CheckRelease()
			if outdated != nil && answer.GetClusterId() == own && !j.registered.Load() {
				err = fmt.Errorf("%w: %w", fault.ErrUnwanted, outdated)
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

// askAround checks, before any replica starts, whether the data directory is an outdated copy. A replica on an old copy would have
// forgotten its acknowledgements and votes.
//
// The current start of the node is not registered yet. So if the cluster already knows the current boot count, a node must have
// started from another copy of the data directory. To detect that, the check sends the previous boot count. It does not send this
// node's addresses, because other nodes must not learn them yet. Nodes that do not respond quickly are ignored, because they may all
// be down when a whole cluster starts.
func (j *joiner) askAround(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, askAroundTimeout)
	defer cancel()
	before := &clusterv1.Node{NodeId: j.cluster.Record.GetNodeId(), Boots: j.cluster.Record.GetBoots() - 1}
	refusal := j.cluster.CheckSuperseded()
	if refusal == nil {
		refusal = cluster.Outlived(j.cluster.Map(), before)
	}
	if refusal == nil {
		refusal = j.checkTwin(ctx, &nodev1.JoinRequest{Node: j.cluster.Record, ProcessId: j.options.ProcessID})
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
	return fmt.Errorf("%w %s: the cluster refuses this node: %w", fault.ErrDataDir, j.options.DataDir, fault.ReadRefusal(refusal))
}

// register records the node's current addresses in the directory.
func (j *joiner) register(ctx context.Context) error {
	if g := j.host.Replica(clusterv1.DirectoryGroup); g != nil {
		attempt, cancel := context.WithTimeout(ctx, j.host.Stretch(meetTimeout))
		defer cancel()
		request := &nodev1.JoinRequest{Node: j.cluster.Record, ClusterId: j.cluster.ClusterID(), ProcessId: j.options.ProcessID}
		_, err := j.Admit(attempt, request)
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

// refused reports whether err is a permanent refusal by the cluster, and if so makes the process exit.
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

// isRefusal reports whether err is a permanent refusal rather than a temporary failure.
func isRefusal(err error) bool {
	return status.Code(err) == codes.FailedPrecondition || errors.Is(err, fault.ErrUnwanted) || errors.Is(err, fault.ErrSuperseded)
}
