package main

import (
	"bytes"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/routertest"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

func startWaitingNodes(t *testing.T, count int) []*routertest.WaitingNode {
	t.Helper()
	nodes := make([]*routertest.WaitingNode, count)
	for i := range nodes {
		nodes[i] = routertest.StartWaitingNode(t, func(n *clusterv1.Node) { n.Zone = fmt.Sprintf("zone-%d", i) })
	}
	return nodes
}

func addressesOf(nodes []*routertest.WaitingNode) string {
	all := make([]string, len(nodes))
	for i, n := range nodes {
		all[i] = n.Address
	}
	return strings.Join(all, ",")
}

// runInit runs skerry init, and returns its exit code, standard output and standard error.
func runInit(t *testing.T, args ...string) (int, string, string) {
	t.Helper()
	var out, errs bytes.Buffer
	code := run(t.Context(), cli.Streams{In: strings.NewReader(""), Out: &out, Err: &errs, Env: func(string) (string, bool) { return "", false }},
		append([]string{"init"}, args...))
	return code, out.String(), errs.String()
}

func TestInitFounds(t *testing.T) {
	nodes := startWaitingNodes(t, 3)
	code, out, errs := runInit(t, "-nodes", addressesOf(nodes), "-groups", "8")
	if code != exitOK {
		t.Fatalf("exit %d, %s%s", code, out, errs)
	}
	for _, want := range []string{"in zone zone-1", ": 3 nodes, 8 data groups of 3 replicas\n", nodes[2].Address + " serves\n", "-join " + addressesOf(nodes)} {
		if !strings.Contains(out, want) {
			t.Errorf("%s\nlacks %q", out, want)
		}
	}
	m := nodes[0].Says.GetFounding()
	if err := clusterv1.CheckDirectory(m); err != nil {
		t.Error(err)
	}
	for _, n := range nodes {
		if n.Founds != 1 || !proto.Equal(n.Says.GetFounding(), m) {
			t.Errorf("%s was founded %d times, with %v", n.Address, n.Founds, n.Says.GetFounding().GetCluster())
		}
	}
	if streams := len(m.GetRanges()) - 8; streams != 1 || m.GetCluster().GetSettings() != nil {
		t.Errorf("%d stream groups, settings %v", streams, m.GetCluster().GetSettings())
	}
	// A second init with the same nodes does nothing, and one with a different set of nodes is refused.
	code, out, errs = runInit(t, "-nodes", addressesOf([]*routertest.WaitingNode{nodes[2], nodes[0], nodes[1]}))
	if code != exitOK || !strings.Contains(out, "already form cluster "+m.GetCluster().GetClusterId()) {
		t.Errorf("exit %d, %s%s", code, out, errs)
	}
	late := routertest.StartWaitingNode(t, nil)
	for _, test := range []struct {
		nodes []*routertest.WaitingNode
		want  string
	}{
		{nodes[:1], "was created with more nodes than were given: "},
		{[]*routertest.WaitingNode{nodes[0], nodes[1], late}, late.Address +
			" is not one of the nodes that the cluster was created with: start that node with -join instead"},
		{append(slices.Clone(nodes), late, routertest.StartWaitingNode(t, nil)), "start that node with -join instead"},
	} {
		code, _, errs := runInit(t, "-nodes", addressesOf(test.nodes))
		if code != exitFailure || !strings.Contains(errs, test.want) {
			t.Errorf("exit %d, %q lacks %q", code, errs, test.want)
		}
	}
	if late.Founds != 0 || nodes[0].Founds != 1 {
		t.Error("a refusal changed something")
	}
}

func TestInitFitsGroupsToNodes(t *testing.T) {
	for flags, want := range map[string]struct{ groups, streamGroups int }{
		"":                                {4, 1},
		"-streams.groups 9":               {9, 9},
		"-replication-factor 1":           {12, 1},
		"-replication-factor 1 -groups 2": {2, 1},
	} {
		nodes := startWaitingNodes(t, 3)
		code, out, errs := runInit(t, append(strings.Fields(flags), "-nodes", addressesOf(nodes))...)
		if code != exitOK {
			t.Fatalf("%q: exit %d, %s%s", flags, code, out, errs)
		}
		m := nodes[0].Says.GetFounding()
		groups := len(m.GetGroups()) - 1
		if streamGroups := len(m.GetRanges()) - groups; groups != want.groups || streamGroups != want.streamGroups {
			t.Errorf("%q: got %d groups and %d with streams, want %+v", flags, groups, streamGroups, want)
		}
	}
}

// An interrupted init resumes with the map that it started with.
func TestInitGoesOn(t *testing.T) {
	nodes := startWaitingNodes(t, 3)
	nodes[2].Refuse = status.Error(codes.Internal, "the disk is full")
	code, _, errs := runInit(t, "-nodes", addressesOf(nodes), "-groups", "2")
	if code != exitFailure || !strings.Contains(errs,
		nodes[2].Address+" refuses Found: INTERNAL: the disk is full; the cluster is only partly created: repeat this command") {
		t.Fatalf("exit %d, %s", code, errs)
	}
	m := nodes[0].Says.GetFounding()
	nodes[2].Refuse = nil
	// Simulate a replaced data folder: the node at this address now has another id.
	own := nodes[2].Says.Node.NodeId
	nodes[2].Says.Node.NodeId = uuid.New().String()
	code, _, errs = runInit(t, "-nodes", addressesOf(nodes))
	if code != exitFailure || !strings.Contains(errs, "was created with node "+own+" at that address: the node's data directory was lost or replaced") {
		t.Fatalf("exit %d, %s", code, errs)
	}
	nodes[2].Says.Node.NodeId = own
	code, out, errs := runInit(t, "-nodes", addressesOf(nodes), "-groups", "7")
	if code != exitOK || !strings.Contains(out, "resuming the creation of cluster "+m.GetCluster().GetClusterId()+": 3 nodes, 2 data groups") {
		t.Fatalf("exit %d, %s%s", code, out, errs)
	}
	if !proto.Equal(nodes[2].Says.GetFounding(), m) || nodes[0].Founds != 1 {
		t.Error("the founding did not go on with its map")
	}
}

func TestInitRefusals(t *testing.T) {
	of := func(cluster string, known ...*routertest.WaitingNode) func(*routertest.WaitingNode) {
		return func(n *routertest.WaitingNode) {
			n.Says.ClusterId = cluster
			for _, k := range append(known, n) {
				n.Says.Nodes = append(n.Says.Nodes, proto.CloneOf(k.Says.Node))
			}
		}
	}
	for name, test := range map[string]struct {
		change func(nodes []*routertest.WaitingNode)
		want   string
	}{
		"another cluster": {func(n []*routertest.WaitingNode) { of("one")(n[0]); of("two")(n[2]) },
			"the nodes belong to different clusters, nothing was changed"},
		"cluster of one": {func(n []*routertest.WaitingNode) { of("one")(n[0]) },
			" is not one of the nodes that the cluster has: start that node with -join instead"},
		"joined already": {func(n []*routertest.WaitingNode) { of("one", n[1], n[2])(n[0]) },
			"cluster one exists: start "},
		"same Raft address": {func(n []*routertest.WaitingNode) { n[1].Says.Node.RaftAddress = n[0].Says.Node.RaftAddress },
			"both advertise the Raft address"},
		"same node address": {func(n []*routertest.WaitingNode) { n[1].Says.Node.ApiAddress = n[0].Says.Node.ApiAddress },
			"both advertise the address"},
		"copied folder": {func(n []*routertest.WaitingNode) { n[1].Says.Node.NodeId = n[0].Says.Node.NodeId },
			"not a copy of another node's"},
		"no identity":     {func(n []*routertest.WaitingNode) { n[1].Says.Node = nil }, "did not report its id and addresses"},
		"a newer release": {func(n []*routertest.WaitingNode) { n[1].Says.Node.MinFormat = 9 }, "install the same release everywhere"},
	} {
		t.Run(name, func(t *testing.T) {
			nodes := startWaitingNodes(t, 3)
			test.change(nodes)
			code, _, errs := runInit(t, "-nodes", addressesOf(nodes))
			if code != exitFailure || !strings.Contains(errs, test.want) || strings.Count(errs, "\n") != 1 {
				t.Errorf("exit %d, %q lacks %q", code, errs, test.want)
			}
			for _, n := range nodes {
				if n.Founds != 0 {
					t.Error("something was founded")
				}
			}
		})
	}
	// The cluster exists, but no node still has its first map.
	nodes := startWaitingNodes(t, 3)
	for _, n := range nodes {
		of("one", nodes...)(n)
	}
	if code, out, errs := runInit(t, "-nodes", addressesOf(nodes)); code != exitOK || !strings.Contains(out, "already form cluster one") {
		t.Errorf("exit %d, %s%s", code, out, errs)
	}
}

func TestInitUsage(t *testing.T) {
	for args, want := range map[string]string{
		"":                                       "-nodes is missing",
		"-nodes a:1,b:2":                         "a cluster is created with 1, 3 or 5 nodes",
		"-nodes a:1,b:2,c:3,d,e,f":               "a cluster is created with 1, 3 or 5 nodes",
		"-nodes a:1,b:2,a:1":                     "a:1 was given twice",
		"-nodes a:":                              `"a:": want HOST:PORT`,
		"-nodes a,b,a:9097":                      "a:9097 was given twice",
		"-nodes a -take-over":                    "-take-over needs -restore",
		"-nodes a -restore b -take-over":         "-take-over needs the bucket: no object store is set",
		"-nodes a -restore b -drop-absent":       "-drop-absent needs -take-over",
		"-nodes a:1 -groups 0":                   "-groups is 0",
		"-nodes a:1 -streams.groups -1":          "-streams.groups is -1: want 0 to 1024",
		"-nodes a:1 -groups 4 -streams.groups 9": "-streams.groups is 9: want 0 to 4",
		"-nodes a:1 -replication-factor 2":       "-replication-factor is 2: want 1, 3 or 5",
		"-nodes a:1 -timeout 0s":                 "want more than 0",
		"-nodes a:1 b:2":                         `unexpected argument "b:2"`,
	} {
		if code, _, errs := runInit(t, strings.Fields(args)...); code != exitUsage || !strings.Contains(errs, want) {
			t.Errorf("%s: exit %d, %q lacks %q", args, code, errs, want)
		}
	}
}

func TestInitReachesNobody(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	address := listener.Addr().String()
	listener.Close()
	code, _, errs := runInit(t, "-nodes", address, "-timeout", "300ms")
	if code != exitFailure || !strings.Contains(errs, "no node answers at "+address) || !strings.Contains(errs, "nothing was changed") {
		t.Errorf("exit %d, %s", code, errs)
	}
	router, stop, err := routertest.Start()
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	code, _, errs = runInit(t, "-nodes", router)
	if code != exitFailure || !strings.Contains(errs, "give the -node.address of a node") {
		t.Errorf("exit %d, %s", code, errs)
	}
}

// A node may take longer to create its replicas than to respond to Hello. If the call that creates the replicas times out, skerry
// init must report the node as busy, not as unreachable.
func TestInitOfABusyNode(t *testing.T) {
	slowtest.Skip(t)
	busy := routertest.StartWaitingNode(t, nil)
	busy.Slow = time.Hour
	code, out, errs := runInit(t, "-nodes", busy.Address, "-timeout", "10s", "-wait-timeout", "100ms")
	if want := busy.Address + " is reachable, but has not responded to Found within 100ms"; code != exitFailure || !strings.Contains(errs, want) ||
		!strings.Contains(errs, "repeat this command") {
		t.Errorf("exit %d, %s%s", code, out, errs)
	}
	slow := routertest.StartWaitingNode(t, nil)
	slow.Slow = 700 * time.Millisecond
	if code, out, errs := runInit(t, "-nodes", slow.Address, "-timeout", "500ms", "-wait=false"); code != 0 {
		t.Errorf("exit %d, %s%s", code, out, errs)
	}
}

func TestInitOfANodeThatJoinsMeanwhile(t *testing.T) {
	nodes := startWaitingNodes(t, 3)
	nodes[2].Joins = true
	if code, out, errs := runInit(t, "-nodes", addressesOf(nodes)); code != 0 {
		t.Errorf("exit %d, %s%s", code, out, errs)
	}
}
