// Package admin answers operators: it asks all nodes, groups or the directory, and describes
// a broken cluster, too.
package admin

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
)

// statusTimeout bounds asking one node for its status.
const statusTimeout = 2 * time.Second

// Service answers operators.
type Service struct {
	adminv1.UnimplementedAdminServiceServer
	fanout  *fanout.Fanout
	options Options
	// addBlock adds a block that is valid and within limits, and tells whether it is new.
	addBlock func(ctx context.Context, block *metastorev1.BlockMeta, encoded []byte) (added bool, err error)
	// A place for each import of blocks under way.
	imports chan struct{}
}

// Options are shown to operators, or bound their calls.
type Options struct {
	Version string
	// For calls that people wait for, and for those that take long.
	Budget, LongBudget time.Duration
	Calls              int // to nodes at a time
	MaxAnswerBytes     int
	// RouterFault returns an error if another cluster answers in place of the router's. It may be nil.
	RouterFault func() error
	// Workers lists the compaction-workers that poll this router.
	Workers func() []*nodev1.Worker
}

// New makes the operator's service.
func New(fanout *fanout.Fanout, options Options, addBlock func(context.Context, *metastorev1.BlockMeta, []byte) (bool, error)) *Service {
	return &Service{fanout: fanout, options: options, addBlock: addBlock, imports: make(chan struct{}, importsMax)}
}

// lettersBudget bounds a call about dead letters: the object store is asked some
// hundred times.
const lettersBudget = time.Minute

// lettersNodeBudget bounds what one node may take, before another one is asked.
const lettersNodeBudget = 20 * time.Second

// listLimitMax bounds what an operator may ask one group to list.
const listLimitMax = 10_000

// currentMap waits for the first map if need be.
func (s *Service) currentMap(ctx context.Context, name string) (*clusterv1.Map, error) {
	inner, cancel := context.WithTimeout(ctx, s.options.Budget)
	defer cancel()
	m, err := s.fanout.Source.Await(inner)
	if err != nil {
		return nil, s.fanout.Ended(ctx, inner, name, err)
	}
	return m, nil
}

// askNode makes one call of a node.
func askNode[A any](ctx context.Context, s *Service, node *clusterv1.Node, name string, call func(context.Context, nodev1.NodeServiceClient) (A, error)) (answer A, err error) {
	err = s.fanout.Node(ctx, node, name, func(ctx context.Context, client nodev1.NodeServiceClient) error {
		answer, err = call(ctx, client)
		return err
	})
	return answer, err
}

// presentNodes lists the nodes that may be asked.
func presentNodes(m *clusterv1.Map) []*clusterv1.Node {
	var nodes []*clusterv1.Node
	for _, node := range m.Proto().GetNodes() {
		if !node.Gone() {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// someNode asks one node after the other, until one does it: they share the object
// store. Nodes that have none, or do not answer, are passed over; the calls may be
// repeated. What another one says counts.
func someNode[A any](ctx context.Context, s *Service, name string, call func(context.Context, nodev1.NodeServiceClient) (A, error)) (A, error) {
	var none A
	m, err := s.currentMap(ctx, name)
	if err != nil {
		return none, err
	}
	inner, cancel := context.WithTimeout(ctx, lettersBudget)
	defer cancel()
	last := status.Error(codes.FailedPrecondition, "no node is known")
	for _, node := range presentNodes(m) {
		deadline, _ := inner.Deadline()
		limited, stop := context.WithTimeout(inner, min(lettersNodeBudget, time.Until(deadline)/2))
		answer, err := askNode(limited, s, node, name, call)
		late := limited.Err() != nil
		stop()
		if err == nil {
			return answer, nil
		}
		if inner.Err() != nil {
			return none, s.fanout.Ended(ctx, inner, name, err)
		}
		told := nodeclient.AsStatus(err)
		switch code := told.Code(); {
		case late:
			last = status.Errorf(codes.Unavailable, "node %s does not answer", node.GetNodeId())
		case code == codes.FailedPrecondition, code == codes.Unavailable, code == codes.Unimplemented:
			last = status.Error(code, told.Message())
		default:
			return none, status.Error(told.Code(), told.Message())
		}
	}
	return none, last
}

type nodeAnswer[A any] struct {
	node   string
	answer A
	fault  string
}

// everyNode asks nodes at the same time; the answers are in their order.
func everyNode[A any](ctx context.Context, s *Service, nodes []*clusterv1.Node, name string, call func(context.Context, nodev1.NodeServiceClient) (A, error)) []nodeAnswer[A] {
	var (
		all     sync.WaitGroup
		answers = make([]nodeAnswer[A], len(nodes))
		slots   = make(chan struct{}, s.options.Calls)
	)
	for i, node := range nodes {
		all.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			limited, cancel := context.WithTimeout(ctx, statusTimeout)
			defer cancel()
			answer, err := askNode(limited, s, node, name, call)
			answers[i] = nodeAnswer[A]{node: node.GetNodeId(), answer: answer}
			if err != nil {
				answers[i].fault = cmp.Or(nodeclient.AsStatus(err).Message(), "no reason given")
			}
		})
	}
	all.Wait()
	return answers
}

// groupCall asks a node about one group.
type groupCall[A any] func(ctx context.Context, node nodev1.NodeServiceClient, group uint64) (A, error)

// groupAnswer is what one group answered, or why it did not.
type groupAnswer[A any] struct {
	group  uint64
	answer A
	fault  string
}

// askGroups asks groups at the same time, in the answer by id. A group that cannot
// be asked is listed with the reason: an operator looks at a broken cluster, too.
func askGroups[A interface{ SizeVT() int }](
	ctx context.Context, s *Service, call fanout.Call, ids []uint64, limit uint32, ask groupCall[A],
) ([]groupAnswer[A], error) {
	if limit > listLimitMax {
		return nil, status.Errorf(codes.InvalidArgument, "limit is %d, at most %d are listed", limit, listLimitMax)
	}
	inner, cancel := context.WithTimeout(ctx, s.options.Budget)
	defer cancel()
	m, err := s.fanout.Source.Await(inner)
	if err != nil {
		return nil, s.fanout.Ended(ctx, inner, call.Name, err)
	}
	ids = slices.Clone(ids)
	for _, id := range ids {
		if m.Group(id) == nil {
			return nil, status.Errorf(codes.InvalidArgument, "there is no group %d: see the cluster's status", id)
		}
	}
	if len(ids) == 0 {
		ids = fanout.Owners(m)
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	var (
		all     sync.WaitGroup
		size    atomic.Int64
		answers = make([]groupAnswer[A], len(ids))
		calls   = make(chan struct{}, s.options.Calls)
	)
	for i, id := range ids {
		answers[i].group = id
		all.Go(func() {
			limited, cancel := context.WithTimeout(inner, statusTimeout)
			defer cancel()
			err := s.fanout.Group(limited, call, id, calls, nil, func(ctx context.Context, node nodev1.NodeServiceClient, _ fanout.Part) (fanout.Take, error) {
				answer, err := ask(ctx, node, id)
				if err == nil {
					answers[i].answer = answer
					size.Add(int64(answer.SizeVT()))
				}
				return nil, err
			})
			if err != nil {
				answers[i].fault = cmp.Or(nodeclient.AsStatus(err).Message(), "no reason given")
			}
		})
	}
	all.Wait()
	if ctx.Err() != nil {
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	if n := size.Load(); n > int64(s.options.MaxAnswerBytes) {
		return nil, status.Errorf(codes.InvalidArgument, "the answer would have %d bytes, at most %d are allowed: ask for fewer groups, or with a lower limit", n, s.options.MaxAnswerBytes)
	}
	return answers, nil
}

// mapSays tells whether something holds of the cluster. A map that denies it may be late, and is read once more.
func (s *Service) mapSays(ctx context.Context, call fanout.Call, holds func(*clusterv1.Cluster) bool) (bool, error) {
	inner, cancel := context.WithTimeout(ctx, s.options.Budget)
	defer cancel()
	for attempt := range 2 {
		m, err := s.fanout.Source.Await(inner)
		if err == nil && holds(m.Proto().GetCluster()) {
			return true, nil
		}
		if err == nil && attempt == 0 {
			err = s.fanout.Source.Refresh(inner)
		}
		if err != nil {
			return false, s.fanout.Ended(ctx, inner, call.Name, err)
		}
	}
	return false, nil
}

// needsFormat refuses what a cluster cannot do that older releases may belong to: they do not know the command.
func (s *Service) needsFormat(ctx context.Context, feature clusterv1.Feature, call fanout.Call, what string) error {
	if has, err := s.mapSays(ctx, call, func(c *clusterv1.Cluster) bool { return c.Supports(feature) }); has || err != nil {
		return err
	}
	return status.Errorf(codes.FailedPrecondition,
		"%s from data format %d on, the cluster uses %d: once all nodes run this release, say skerry upgrade finalize",
		what, feature.Format(), s.fanout.Source.Map().Proto().GetCluster().FormatOrFirst())
}
