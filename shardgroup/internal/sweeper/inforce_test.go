package sweeper

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// neighbour is another node. With the code DeadlineExceeded it hangs, and with any other but OK it fails.
type neighbour struct {
	nodev1.NodeServiceClient
	period time.Duration
	code   codes.Code
}

func (n *neighbour) RetentionSettings(ctx context.Context, request *nodev1.RetentionSettingsRequest, _ ...grpc.CallOption,
) (*nodev1.RetentionSettingsResponse, error) {
	if n.code == codes.DeadlineExceeded {
		<-ctx.Done()
	}
	if n.code != codes.OK {
		return nil, status.Error(n.code, "no settings")
	}
	return New(Options{Retention: retention.Config{Periods: retention.Periods{Default: n.period}}}, nil).RetentionSettings(ctx, request)
}

// among returns the sweeper of a node that has just started with a period of one day.
func among(t *testing.T, others ...*neighbour) *Sweeper {
	byAddress := map[string]nodev1.NodeServiceClient{}
	var nodes []*clusterv1.Node
	for _, n := range append([]*neighbour{{code: codes.Internal}}, others...) {
		id := uuid.New().String()
		byAddress[id] = n
		nodes = append(nodes, &clusterv1.Node{NodeId: id, ApiAddress: id, RaftAddress: id, State: clusterv1.NodeState_NODE_STATE_UP})
	}
	m, err := clusterv1.NewRangeMap(clusterv1.InitialLayout{ClusterID: uuid.New().String(), Node: nodes[0], Groups: 1, StreamGroups: 1})
	if err != nil {
		t.Fatal(err)
	}
	m.Nodes = nodes
	c := cluster.New(cluster.Options{
		DataDir: t.TempDir(), Record: nodes[0], SetAddress: func(_, _ string) {},
		Peers: func(address string) (nodev1.NodeServiceClient, error) { return byAddress[address], nil },
	}, cluster.Identity{NodeID: nodes[0].NodeId}, zap.NewNop())
	c.Book.Learn(nodes...)
	if err := c.Maps.Offer(m); err != nil {
		t.Fatal(err)
	}
	return New(Options{Cluster: c, Retention: retention.Config{Periods: retention.Periods{Default: day}}}, nil)
}

const notReady = -1

func wantInForce(t *testing.T, s *Sweeper, when string, want time.Duration) {
	t.Helper()
	began := time.Now()
	s.askOthers(t.Context())
	periods, err := s.InForce()
	if errors.Is(err, fault.ErrNotReady) {
		periods.Default = notReady
	}
	if took := time.Since(began); periods.Default != want || took > askTimeout {
		t.Errorf("%s: the period is %v after %v, want %v: %v", when, periods.Default, took, want, err)
	}
}

func TestSilentNodeHoldsItsPeriodForAnHour(t *testing.T) {
	for _, code := range []codes.Code{codes.Unavailable, codes.DeadlineExceeded} {
		synctest.Test(t, func(t *testing.T) {
			silent := &neighbour{period: 9 * day}
			s := among(t, &neighbour{period: 2 * day}, silent)
			wantInForce(t, s, "while it responds", 9*day)
			silent.code = code
			time.Sleep(59 * time.Minute)
			wantInForce(t, s, "within the hour", 9*day)
			time.Sleep(2 * time.Minute)
			wantInForce(t, s, "after the hour", 2*day)
			silent.code = codes.OK
			wantInForce(t, s, "after its return", 9*day)
		})
	}
}

func TestNewProcessWaitsForAMajority(t *testing.T) {
	up, down, old := &neighbour{period: day}, &neighbour{code: codes.Unavailable}, &neighbour{code: codes.Unimplemented}
	for name, c := range map[string]struct {
		others []*neighbour
		want   time.Duration
	}{
		"alone":                     {nil, day},
		"one of three":              {[]*neighbour{down, down}, notReady},
		"two of three":              {[]*neighbour{up, down}, day},
		"two of four":               {[]*neighbour{up, down, down}, notReady},
		"nodes of an older release": {[]*neighbour{old, old}, day},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := among(t, c.others...)
			time.Sleep(59 * time.Minute)
			wantInForce(t, s, name, c.want)
			time.Sleep(2 * time.Minute)
			wantInForce(t, s, name+", after an hour", day)
		})
	}
}

func TestSuppliedPeriodsAreNotCompared(t *testing.T) {
	s := among(t, &neighbour{period: 9 * day})
	s.options.Periods = func() (retention.Periods, error) { return retention.Periods{Default: 2 * day}, nil }
	wantInForce(t, s, "with a program's periods", 2*day)
}

func TestNegativePeriodIsNotInForce(t *testing.T) {
	s := among(t)
	s.options.Retention.Periods.Default = -day
	if _, err := s.InForce(); err == nil {
		t.Error("a negative period is in force")
	}
}

func TestNodeWithoutAClusterAsksNobody(t *testing.T) {
	s := among(t)
	options := cluster.Options{Record: s.options.Cluster.Record, SetAddress: func(_, _ string) {}}
	s.options.Cluster = cluster.New(options, cluster.Identity{}, zap.NewNop())
	wantInForce(t, s, "without a cluster", day)
}
