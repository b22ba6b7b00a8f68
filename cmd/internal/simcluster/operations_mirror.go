package simcluster

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/migrate/mirror"
	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/proto/raftnode"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
)

// This file has the switch of metastores. A Skerry node that offers only Pyroscope's API stands in for Pyroscope's metastore.

const switchName = "mirror"

// client is a kind of Pyroscope component: readers, writers or workers.
type client int

const (
	readers client = iota
	writers
	workers
	clientKinds
)

func (s *simulation) metastoreOf(c client) *cluster {
	if diverted := s.diverted[c].Load(); diverted != nil {
		return diverted
	}
	return s.live.Load()
}

// bucket returns the bucket as the machine's node sees it.
func (m *machine) bucket() objects.Bucket {
	if m.playsPyroscope {
		return ownerless{m.objects, m.address}
	}
	return m.objects
}

// ownerless is a bucket that stores one node's owner record under another name, so that the node ignores the real record.
type ownerless struct {
	objects.Bucket
	node string
}

func (b ownerless) rename(name string) string {
	return strings.Replace(name, ownerObject, "owner-"+b.node, 1)
}

func (b ownerless) Get(ctx context.Context, name string, limit int64) ([]byte, error) {
	return b.Bucket.Get(ctx, b.rename(name), limit)
}

func (b ownerless) Put(ctx context.Context, name string, content []byte) error {
	return b.Bucket.Put(ctx, b.rename(name), content)
}

func (b ownerless) PutIfAbsent(ctx context.Context, name string, content []byte) error {
	return b.Bucket.PutIfAbsent(ctx, b.rename(name), content)
}

// List hides Skerry's records, of which Pyroscope's metastore knows nothing.
func (b ownerless) List(ctx context.Context, options objects.ListOptions) iter.Seq2[objects.Entry, error] {
	options.Prefix = strings.Replace(options.Prefix, backup.RecordPrefix, "records-"+b.node, 1)
	return b.Bucket.List(ctx, options)
}

// install starts an empty cluster, and waits until it serves. A cluster of one node stands in for Pyroscope's metastore.
func (o *operation) install(ctx context.Context, nodes int, p Plan) (*cluster, error) {
	c, err := o.newCluster(nodes)
	if err != nil {
		return nil, err
	}
	c.playsPyroscope = nodes == 1
	c.members()[0].playsPyroscope = c.playsPyroscope
	if err := c.bootstrap(p); err != nil {
		return nil, err
	}
	return c, await(ctx, operationTimeout, func() error {
		_, err := ask(ctx, c.query.QueryMetadata, o.everything(o.model.tenants[0]))
		return err
	})
}

func (c *cluster) uninstall() error { return c.scrap(append(c.members(), c.router)...) }

// withoutAdmin is an interceptor that rejects calls to Skerry's own services, so that a server looks like Pyroscope's metastore.
func withoutAdmin(ctx context.Context, method string, request, response any, c *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	if strings.HasPrefix(method, "/skerry.") {
		return status.Error(codes.Unimplemented, "unknown service")
	}
	if index, is := response.(*raftnode.ReadIndexResponse); is { // Skerry refuses this call. The time grows like a Raft index.
		index.CommitIndex = uint64(time.Now().UnixMilli())
		method, request, response = raftnode.RaftNodeService_NodeInfo_FullMethodName, &raftnode.NodeInfoRequest{}, &raftnode.NodeInfoResponse{}
	}
	return invoke(ctx, method, request, response, c, options...)
}

// switchover holds the state that the commands of one switch of metastores share.
type switchover struct {
	*operation
	from, to *cluster
	// options holds the commands' flags, and intercept holds the interceptors for calls to Pyroscope's metastore.
	options   mirror.Options
	intercept []grpc.UnaryClientInterceptor

	mu    sync.Mutex
	notes []string
}

func (o *operation) newSwitchover(from, to *cluster) *switchover {
	s := &switchover{operation: o, from: from, to: to, intercept: []grpc.UnaryClientInterceptor{withoutAdmin}}
	s.options = mirror.Options{Bucket: o.objects, Interval: 2 * time.Second, FullInterval: 10 * time.Second, Quiet: 30 * time.Second, Note: func(line string) {
		o.model.log("#%d prints: %s", o.number, line)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.notes = append(s.notes, line)
	}}
	return s
}

// command runs skerry mirror or skerry mirror finish.
func (s *switchover) command(ctx context.Context, run func(*mirror.Mirror, context.Context) (string, error)) error {
	var sides []*mirror.Side
	for _, c := range []*cluster{s.from, s.to} {
		var intercept []grpc.UnaryClientInterceptor
		if c.playsPyroscope {
			intercept = s.intercept
		}
		dial := func() (*grpc.ClientConn, error) { return s.dial(c.router.address, intercept...) }
		side, err := mirror.NewSide(c.router.address, []mirror.Dial{dial}, commandTimeout)
		if err != nil {
			return err
		}
		defer side.Close()
		sides = append(sides, side)
	}
	options := s.options
	options.Registerer = prometheus.NewRegistry()
	_, err := run(mirror.New(sides[0], sides[1], options), ctx)
	return err
}

// start runs a function in the background. The returned function ends it, and waits for it.
func (s *switchover) start(ctx context.Context, run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { run(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// follow runs the mirror under a supervisor, which restarts it after a failure.
func (s *switchover) follow(ctx context.Context) (stop func()) {
	return s.start(ctx, func(ctx context.Context) {
		_ = s.repeat(ctx, func(*cluster) error { return s.command(ctx, (*mirror.Mirror).Follow) }) // A failure shows when prints times out.
	})
}

// printed counts the lines of the commands' output that contain a text.
func (s *switchover) printed(text string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(slices.DeleteFunc(slices.Clone(s.notes), func(line string) bool { return !strings.Contains(line, text) }))
}

// prints waits until a command prints a new line that contains a text.
func (s *switchover) prints(ctx context.Context, text string) error {
	before := s.printed(text)
	return await(ctx, operationTimeout, func() error {
		if s.printed(text) == before {
			return fmt.Errorf("the mirror does not print %q", text)
		}
		return nil
	})
}

// stopWorkers stops the workers, and waits until all earlier dead letters are recovered, because their segments may already be compacted.
func (o *operation) stopWorkers(ctx context.Context) error {
	o.workersStopped.Store(true)
	sleep(ctx, pollInterval+cleanupTimeout)
	stopped := time.Now()
	return await(ctx, operationTimeout, func() error {
		for entry, err := range o.objects.List(ctx, objects.ListOptions{Prefix: blockobject.DeadLetterPrefix}) {
			if err != nil || entry.Modified.Before(stopped) {
				return errors.Join(err, errors.New("a dead letter waits: "+entry.Name))
			}
		}
		return nil
	})
}

// carryOver completes a switch: it waits until the mirror is in sync, moves readers and writers to the target, and runs skerry mirror finish.
func (s *switchover) carryOver(ctx context.Context, stopMirror func()) error {
	defer stopMirror()
	synced := time.Now()
	if err := errors.Join(s.prints(ctx, "full pass in"), s.prints(ctx, "the target is in sync")); err != nil {
		return err
	}
	if s.random.IntN(2) == 0 {
		s.say("loses the owner record")
		_ = s.objects.Delete(ctx, ownerObject) // If this fails, the test continues with the record in place.
	}
	s.model.locked(func() { s.model.synced = synced })
	defer s.model.begin(&s.model.rollovers)()
	for _, c := range []client{readers, writers} {
		s.diverted[c].Store(s.to)
		s.linger(ctx, 10*time.Second)
	}
	old := append(s.from.members(), s.from.router)
	if s.from.playsPyroscope {
		defer s.start(ctx, func(ctx context.Context) {
			for s.prints(ctx, "verified:") == nil {
				for _, m := range old {
					m.stop(errCrashed)
				}
			}
		})()
	}
	interrupted, cancel := context.WithTimeout(ctx, time.Duration(s.random.Int64N(int64(4*s.options.Quiet))))
	defer cancel()
	if s.command(interrupted, (*mirror.Mirror).Finish) == nil {
		return nil
	}
	ctx, cancel = context.WithTimeout(ctx, operationTimeout) // The command waits for the operator without a limit.
	defer cancel()
	return s.repeat(ctx, func(*cluster) error {
		err := s.command(ctx, (*mirror.Mirror).Finish)
		// The simulated operator may have stopped the old metastore when the interrupted command printed "verified". Start it again if asked to.
		if err != nil && (strings.Contains(err.Error(), "start it again") || strings.Contains(err.Error(), "is Pyroscope's metastore running")) {
			for _, m := range old {
				m.start()
			}
		}
		return err
	})
}

// switchTwice switches back to Pyroscope's metastore, uses it for a while, and then switches to a new Skerry cluster.
func (o *operation) switchTwice(ctx context.Context) error {
	defer o.model.begin(&o.model.readds)()
	end := o.model.begin(&o.model.switches)
	o.model.locked(func() { o.backups = nil })
	if err := errors.Join(o.keep(nil), o.switchBack(ctx)); err != nil {
		return errors.Join(errStuck, err)
	}
	if err := o.switchToSkerry(ctx); err != nil {
		return errors.Join(errStuck, err)
	}
	end()
	return nil
}

func (o *operation) switchBack(ctx context.Context) error {
	err := o.repeat(ctx, func(*cluster) error { // A dead letter may bring deleted data while the workers stop.
		o.workersStopped.Store(false)
		if err := o.rewritten(ctx); err != nil {
			return err
		}
		return errors.Join(o.stopWorkers(ctx), o.rewritten(ctx))
	})
	if err != nil {
		return err
	}
	stock, err := o.install(ctx, 1, Plan{Format: clusterv1.MaxFormat, Groups: 1})
	if err != nil {
		return err
	}
	s := o.newSwitchover(o.live.Load(), stock)
	if err := s.carryOver(ctx, s.follow(ctx)); err != nil {
		return err
	}
	o.say("has switched back")
	o.diverted[workers].Store(stock)
	o.workersStopped.Store(false)
	return nil
}

func (o *operation) switchToSkerry(ctx context.Context) error {
	old, stock := o.live.Load(), o.metastoreOf(workers)
	c, err := o.install(ctx, nodesMin, o.plan)
	if err != nil {
		return err
	}
	s := o.newSwitchover(stock, c)
	stop := s.follow(ctx)
	// Make the cluster live only once the mirror has started, because a new mirror refuses a cluster in which a tenant was deleted.
	err = s.prints(ctx, "mirroring")
	if o.live.Store(c); err != nil {
		stop()
		return err
	}
	// A running mirror repairs its state after a late write of the previous one. A stopped one must start anew.
	o.model.bucket.landLate()
	err = errors.Join(old.uninstall(), s.prints(ctx, "full pass in"), s.prints(ctx, "full pass in"))
	o.linger(ctx, 2*time.Minute)
	stop()
	o.linger(ctx, time.Minute) // The source compacts, and deletes objects, while no mirror runs.
	stop = s.follow(ctx)
	o.linger(ctx, time.Minute)
	if err := errors.Join(err, o.stopWorkers(ctx), s.carryOver(ctx, stop)); err != nil {
		return err
	}
	for kind := range clientKinds {
		o.diverted[kind].Store(nil)
	}
	o.workersStopped.Store(false)
	return stock.uninstall()
}

// awaitSwitch waits until no switch of metastores runs.
func (o *operation) awaitSwitch(ctx context.Context) {
	for running := true; running && sleep(ctx, time.Second); {
		o.model.locked(func() { running = o.model.switches.running > 0 })
	}
}
