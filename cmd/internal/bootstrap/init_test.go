package bootstrap

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/base/signpost"
	"github.com/skerrydb/skerry/cmd/internal/cli/routertest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/proto/wirecodec"
)

// In every layout, each data group has the requested number of replicas in as many zones as possible, and the nodes are evenly
// loaded.
func TestLayoutSpreads(t *testing.T) {
	for _, test := range []struct {
		zones       string // one zone for each node
		factor      int
		replicas    int
		zonesOfEach int
	}{
		{"abc", 3, 3, 3}, {"aaa", 3, 3, 1}, {"abcde", 3, 3, 3}, {"aabbc", 3, 3, 3}, {"aaabb", 3, 3, 2}, {"abcde", 5, 5, 5}, {"a", 3, 1, 1},
		{"abc", 1, 1, 1}, {"abc", 5, 3, 3},
	} {
		const groups = 20
		var nodes []*clusterv1.Node
		for _, zone := range test.zones {
			nodes = append(nodes, &clusterv1.Node{NodeId: uuid.New().String(), Zone: string(zone)})
		}
		zoneOf := map[string]string{}
		for _, node := range nodes {
			zoneOf[node.GetNodeId()] = node.GetZone()
		}
		m, err := layoutCluster(clusterv1.InitialLayout{ClusterID: uuid.New().String(), Node: nodes[0], Peers: nodes[1:], Groups: groups,
			StreamGroups: 1, CreatedAt: 1}, test.factor)
		if err != nil {
			t.Fatal(err)
		}
		load := map[string]int{}
		for _, group := range m.GetGroups() {
			if group.GetGroupId() == clusterv1.DirectoryGroup {
				if len(group.GetReplicas()) != len(nodes) {
					t.Errorf("%+v: the directory has %d replicas", test, len(group.GetReplicas()))
				}
				continue
			}
			zones := map[string]bool{}
			for i, replica := range group.GetReplicas() {
				zones[zoneOf[replica.GetNodeId()]] = true
				load[replica.GetNodeId()]++
				if !proto.Equal(replica, group.GetFounders()[i]) {
					t.Errorf("%+v: founders differ", test)
				}
			}
			if len(group.GetReplicas()) != test.replicas || len(group.GetFounders()) != test.replicas || len(zones) != test.zonesOfEach {
				t.Errorf("%+v: group %d has %d replicas in %d zones", test, group.GetGroupId(), len(group.GetReplicas()), len(zones))
			}
		}
		least, most := groups, 0
		for _, n := range load {
			least, most = min(least, n), max(most, n)
		}
		if zonesEven := len(test.zones) == test.zonesOfEach || test.zonesOfEach == 1; zonesEven && most-least > 1 {
			t.Errorf("%+v: nodes have %d to %d groups", test, least, most)
		}
		if got := m.GetCluster().GetSettings().ReplicationFactorOrDefault(); got != test.factor {
			t.Errorf("%+v: the factor is %d", test, got)
		}
	}
}

// An interrupt immediately ends the wait for nodes.
func TestInitIsInterrupted(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	f := &Client{Timeout: 1 << 40}
	err := f.retryCall(ctx, &peer{address: "a:1"}, "Hello", time.Hour, func(context.Context) error { cancel(); return status.Error(codes.Unavailable, "") })
	if !errors.Is(err, operation.ErrInterrupted) {
		t.Error(err)
	}
}

// An operation reaches nodes only through the caller's dialer, so it runs in simulated time.
func TestInitInMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := &routertest.WaitingNode{Slow: time.Minute, Says: &nodev1.HelloResponse{
			Node: &clusterv1.Node{NodeId: uuid.New().String(), ApiAddress: "a:1", RaftAddress: "a:2"},
		}}
		server, listener := grpc.NewServer(grpc.ForceServerCodecV2(wirecodec.Codec{})), bufconn.Listen(1<<20)
		nodev1.RegisterNodeServiceServer(server, node)
		go server.Serve(listener) //nolint:errcheck // ends with the server
		defer server.Stop()
		var steps string
		c := &Client{Timeout: time.Second, Progress: transcript{text: &steps}}
		c.Dial = func(address string) (*grpc.ClientConn, error) {
			return signpost.Dial(address, grpc.WithTransportCredentials(insecure.NewCredentials()),
				grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }),
				grpc.WithDefaultCallOptions(grpc.ForceCodecV2(wirecodec.Codec{})))
		}
		founded, err := c.Init(t.Context(), Options{Nodes: []string{"a:1"}, NoWait: true})
		join := founded.Join
		if err != nil || !slices.Equal(join, []string{"a:1"}) || node.Founds != 1 || !strings.Contains(steps, "a:1 has joined") {
			t.Errorf("Init returned %v, %v after %d calls of Found:\n%s", join, err, node.Founds, steps)
		}
	})
}

// Only a number of stream groups that the operator gave becomes a setting, and only if all nodes know that setting.
func TestNewClusterKeepsChosenStreamGroups(t *testing.T) {
	for _, test := range []struct {
		format                uint32
		given, groups, stored int
	}{
		{clusterv1.MaxFormat, 0, 1, 0}, {clusterv1.MaxFormat, 1, 1, 1}, {clusterv1.MaxFormat, 3, 3, 3}, {clusterv1.EleventhFormat, 3, 3, 0},
	} {
		var nodes []*clusterv1.Node
		for range 9 {
			nodes = append(nodes, &clusterv1.Node{NodeId: uuid.New().String(), MaxFormat: test.format})
		}
		m, err := new(Client).Begin(Options{StreamGroups: test.given}).layout(nodes)
		if err != nil {
			t.Fatal(err)
		}
		groups := len(m.GetRanges()) - 12
		if stored := int(m.GetCluster().GetSettings().GetStreamGroups()); groups != test.groups || stored != test.stored {
			t.Errorf("%+v: got %d stream groups, and the setting %d", test, groups, stored)
		}
	}
}

// transcript is a Progress that collects steps and warnings.
type transcript struct {
	text *string
}

func (t transcript) Warn(line string) { *t.text += line }

func (t transcript) Step(text string) error {
	*t.text += text
	return nil
}
