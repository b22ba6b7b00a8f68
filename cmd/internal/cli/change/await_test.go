package change

import (
	"context"
	"errors"
	"flag"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	"github.com/skerrydb/skerry/cmd/internal/cli/routertest"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// -wait must ignore a cluster state whose range map is older than the requested change. In such an old state a node may happen to
// lead no group, so the node would look drained before the drain has begun.
func TestWaitForTheMap(t *testing.T) {
	before := clusterstate.State{ClusterStateResponse: routertest.NewCluster().State}
	answer := &nodev1.OperateResponse{MapVersion: before.GetMap().GetCluster().GetMapVersion() + 2}
	f, addr := startCluster(t)
	c := &client.Client{Addr: addr, Timeout: time.Minute}
	conn, err := c.Dial()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	looked := uint64(0)
	f.Steps = []func(){func() { f.State.Map.Cluster.MapVersion++ }, func() { f.State.Map.Cluster.MapVersion++ }}
	err = (&Runner{Client: c, waitTimeout: time.Minute}).Await(&Asker{t.Context(), c, conn}, cli.Streams{Err: t.Output()}, &Plan{
		Left: func(state clusterstate.State, _ *nodev1.OperateResponse) (string, error) {
			looked = state.GetMap().GetCluster().GetMapVersion()
			return "", nil
		},
	}, answer)
	if err != nil || looked != answer.GetMapVersion() {
		t.Errorf("looked at version %d, %v; want %d", looked, err, answer.GetMapVersion())
	}
}

// If the router goes away, -wait reports that and eventually gives up.
func TestWaitEndsWithItsRouter(t *testing.T) {
	f, addr := startCluster(t)
	for range 1000 {
		f.Faults = append(f.Faults, status.Error(codes.Unavailable, "connection refused"))
	}
	var screen strings.Builder
	set := flag.NewFlagSet("", flag.ContinueOnError)
	ch := Flags(set)
	if err := set.Parse([]string{"-addr", addr}); err != nil {
		t.Fatal(err)
	}
	ch.routerTimeout = 100 * time.Millisecond
	conn, err := ch.Client.Dial()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	err = ch.Await(&Asker{t.Context(), ch.Client, conn}, cli.Streams{Err: &screen}, &Plan{Watch: "skerry nodes"}, &nodev1.OperateResponse{})
	var pending *cli.PendingError
	if !errors.As(err, &pending) || !strings.Contains(err.Error(), "set -addr to another router") {
		t.Errorf("got %v", err)
	}
	if told := screen.String(); strings.Count(told, "\n") != 1 || !strings.Contains(told, "does not answer") {
		t.Errorf("told %q", told)
	}
}

// Without a terminal, progress lines are printed only for changes that may take hours.
func TestWaitWithoutTerminal(t *testing.T) {
	_, addr := startCluster(t)
	c := &client.Client{Addr: addr, Timeout: time.Minute}
	conn, err := c.Dial()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for name, test := range map[string]struct {
		long  bool
		lines time.Duration
		want  string
	}{
		"long":         {true, time.Nanosecond, "half of it\nhalf of it\n"},
		"long but new": {true, time.Hour, ""},
		"short":        {false, time.Nanosecond, ""},
	} {
		var screen strings.Builder
		looks := 0
		err := (&Runner{Client: c, waitTimeout: time.Minute, lines: test.lines}).Await(&Asker{t.Context(), c, conn}, cli.Streams{Err: &screen}, &Plan{
			Long: test.long,
			Left: func(clusterstate.State, *nodev1.OperateResponse) (string, error) {
				looks++
				if looks > 2 {
					return "", nil
				}
				return "half of it", nil
			},
		}, &nodev1.OperateResponse{})
		if err != nil || screen.String() != test.want {
			t.Errorf("%s: told %q, %v; want %q", name, screen.String(), err, test.want)
		}
	}
}

func startCluster(t *testing.T) (cluster *routertest.Cluster, addr string) {
	t.Helper()
	cluster = routertest.NewCluster()
	addr, stop, err := routertest.StartOf(cluster)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	return cluster, addr
}

// Without -wait-timeout the wait outlasts the timeout while there is progress. With the flag, or without progress, it does not.
func TestWaitFollowsProgress(t *testing.T) {
	const timeout = 10 * time.Minute
	moving := func(waits string) func(*nodev1.ClusterStateResponse, uint64) {
		return func(s *nodev1.ClusterStateResponse, minute uint64) {
			s.Operations = []*clusterv1.Operation{{Progress: &clusterv1.MoveProgress{Rows: 1 + minute, Waits: waits}}}
		}
	}
	voter := func(s *nodev1.ClusterStateResponse, id uint64) {
		s.Map.Groups[0].Replicas[0].ReplicaId, s.Map.Groups[0].Replicas[0].Role = 100+id, clusterv1.ReplicaRole_REPLICA_ROLE_VOTER
	}
	for name, test := range map[string]struct {
		args   []string
		change func(s *nodev1.ClusterStateResponse, minute uint64)
		took   time.Duration
		want   string
	}{
		"a move":     {nil, moving(""), time.Hour, ""},
		"new voters": {nil, voter, time.Hour, ""},
		"new ranges": {nil, func(s *nodev1.ClusterStateResponse, minute uint64) { s.Map.Ranges[0].RangeId = 100 + minute }, time.Hour, ""},
		"the flag":   {[]string{"-wait-timeout", "10m"}, moving(""), timeout, "not complete after 10m0s: work"},
		"blocked":    {nil, moving("no leader"), timeout, "not complete after 10m0s without progress: work"},
		"back and forth": {nil, func(s *nodev1.ClusterStateResponse, minute uint64) {
			s.Map.Cluster.MapVersion++
			voter(s, minute%2)
		}, timeout + time.Minute, "without progress"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				set := flag.NewFlagSet("", flag.ContinueOnError)
				ch := Flags(set)
				if err := set.Parse(test.args); err != nil {
					t.Fatal(err)
				}
				began, state := time.Now(), routertest.NewCluster().State
				state.Operations = nil
				conn := stateConn{state: func() *nodev1.ClusterStateResponse {
					test.change(state, uint64(time.Since(began)/time.Minute))
					return state
				}}
				err := ch.Await(&Asker{t.Context(), ch.Client, conn}, cli.Streams{Err: io.Discard}, &Plan{
					Left: func(clusterstate.State, *nodev1.OperateResponse) (string, error) {
						if time.Since(began) >= time.Hour {
							return "", nil
						}
						return "work", nil
					},
				}, &nodev1.OperateResponse{})
				_, pending := errors.AsType[*cli.PendingError](err)
				if test.want == "" && err != nil || test.want != "" && (!pending || !strings.Contains(err.Error(), test.want)) {
					t.Errorf("got %v, want %q", err, test.want)
				}
				if took := time.Since(began).Truncate(time.Minute); took != test.took {
					t.Errorf("waited %s, want %s", took, test.took)
				}
			})
		})
	}
}

// stateConn responds to ClusterState without a network, so that it works in simulated time.
type stateConn struct {
	grpc.ClientConnInterface
	state func() *nodev1.ClusterStateResponse
}

func (c stateConn) Invoke(_ context.Context, _ string, _, reply any, _ ...grpc.CallOption) error {
	reply.(*adminv1.ClusterStateResponse).State = c.state()
	return nil
}
