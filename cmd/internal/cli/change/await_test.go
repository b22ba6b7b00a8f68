package change

import (
	"errors"
	"flag"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	"github.com/skerrydb/skerry/cmd/internal/cli/routertest"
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
