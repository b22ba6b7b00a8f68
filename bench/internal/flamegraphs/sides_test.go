package flamegraphs

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/bench/local/addresstest"
	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/proto/adaptiveplacement"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/proto/raftnode"
)

// This file starts the metastores whose bucket requests are compared.

var (
	sideNames = flag.String("sides", "pyroscope,pyroscope-1,skerry",
		"metastores to compare with the first; pyroscope-N limits tenants to N shards, "+
			"skerry-N sets shard-services, skerry-off turns fewer-objects off, and earlier runs -earlier")
	warmUp   = flag.Duration("warm-up", 150*time.Second, "load before the requests are counted")
	duration = flag.Duration("duration", 10*time.Minute, "load while the requests are counted")
)

// side is a metastore with a bucket of its own.
type side struct {
	*rig
	name string
	// voters are the processes of Pyroscope's metastore, and conns has a connection to each node of either metastore.
	voters []*pyroscope
	conns  []*grpc.ClientConn
	// writes counts the requests of all but the queries, which reads counts.
	writes, reads requests
}

// requests counts the requests to a bucket.
type requests struct {
	puts, gets, segmentBytes atomic.Int64
	// shards has a bit for each shard that got a segment.
	shards atomic.Uint64
}

func (c *requests) count(request *http.Request) {
	switch request.Method {
	case http.MethodGet, http.MethodHead:
		c.gets.Add(1)
	case http.MethodPut, http.MethodPost:
		c.puts.Add(1)
		_, rest, _ := strings.Cut(request.URL.Path, "/segments/")
		var shard uint
		if _, err := fmt.Sscanf(rest, "%d/", &shard); err == nil {
			c.segmentBytes.Add(request.ContentLength)
			c.shards.Or(1 << shard)
		}
	}
}

// newSide returns a side without a metastore. The delay applies to the requests that writes counts.
func newSide(b *testing.B, name string, delay time.Duration) *side {
	s := &side{rig: newBucket(b), name: name}
	s.storage = append(s.storage, "-storage.s3.endpoint="+proxy(b, s.s3, func(request *http.Request) {
		s.writes.count(request)
		time.Sleep(delay)
	}))
	return s
}

func startSide(b *testing.B, name string) *side {
	s := newSide(b, name, 0)
	switch program, variant, _ := strings.Cut(name, "-"); program {
	case "skerry":
		s.startSkerry(*skerry, 1)
		if variant == "off" {
			s.command("settings", "set", "fewer-objects=off")
		} else if variant != "" {
			s.command("settings", "set", "shard-services="+variant)
		}
	case "earlier":
		if *earlierSkerry == "" {
			b.Fatal("-sides has earlier: give its binary with -earlier")
		}
		s.startSkerry(*earlierSkerry, 1)
	case "pyroscope":
		if variant != "" {
			s.flags = append(slices.Clone(s.flags), "-adaptive-placement.tenant-shards="+variant)
		}
		s.startMetastore(1)
	default:
		b.Fatalf("-sides has %q: want pyroscope, pyroscope-N, skerry, skerry-N, skerry-off or earlier", name)
	}
	return s
}

// startMetastore starts Pyroscope's metastore. A voter's id is its Raft address.
func (s *side) startMetastore(voters int) {
	apis := addresstest.Several(s.b, loopback, voters)
	var rafts, servers []string
	peers := []string{fmt.Sprint("-metastore.raft.bootstrap-expect-peers=", voters)}
	for i, api := range apis {
		// Clients ignore servers whose ids differ only in the port.
		raft := addresstest.Free(s.b, fmt.Sprint("127.0.0.", 1+i))
		rafts = append(rafts, raft)
		servers = append(servers, api+"/"+raft)
		peers = append(peers, "-metastore.raft.bootstrap-peers="+raft+"/"+raft)
	}
	s.metastore = strings.Join(servers, ",")
	for i, raft := range rafts {
		own := []string{
			"-server.grpc-listen-port=" + strings.TrimPrefix(apis[i], loopback+":"), "-metastore.raft.server-id=" + raft,
			"-metastore.raft.bind-address=" + raft, "-metastore.raft.advertise-address=" + raft,
		}
		s.voters = append(s.voters, s.startPyroscope("metastore", slices.Concat(peers, own)...))
		s.conns = append(s.conns, s.connect(apis[i]))
	}
	s.conn = s.conns[0]
	await(s.b, "Pyroscope's metastore", func() bool {
		_, err := metastorev1.NewTenantServiceClient(s.conn).GetTenants(s.b.Context(), &metastorev1.GetTenantsRequest{})
		return err == nil
	})
}

// killLeader kills the metastore's leader. In Skerry that is the leader of the group that receives segments.
func (s *side) killLeader(ctx context.Context) (restart func() error, err error) {
	if s.cluster != nil {
		leader, err := s.cluster.Leader(ctx)
		if err != nil {
			return nil, err
		}
		return func() error { return s.cluster.Start(ctx) }, s.cluster.KillNode(leader)
	}
	for retry.Pause(ctx, 100*time.Millisecond) {
		for i, conn := range s.conns {
			// A voter that does not respond is no leader.
			info, _ := raftnode.NewRaftNodeServiceClient(conn).NodeInfo(ctx, &raftnode.NodeInfoRequest{})
			if info.GetNode().GetState() == "Leader" {
				return s.voters[i].Start, s.voters[i].Kill()
			}
		}
	}
	return nil, fmt.Errorf("no voter is the leader: %w", ctx.Err())
}

// rules returns the placement rules in the bucket, by "tenant/service".
func (s *side) rules() map[string]*adaptiveplacement.DatasetPlacement {
	content, _ := s.bucket.Get(s.b.Context(), "adaptive_placement/placement_rules.binpb", 1<<30) // At first there are none.
	rules, byName := &adaptiveplacement.PlacementRules{}, map[string]*adaptiveplacement.DatasetPlacement{}
	if err := rules.UnmarshalVT(content); err != nil {
		s.b.Error(err)
	}
	for _, rule := range rules.Datasets {
		byName[rules.Tenants[rule.Tenant].TenantId+"/"+rule.Name] = rule
	}
	return byName
}

// printPrediction prints what skerry estimate says about the requests of Pyroscope, or skerry usage about Skerry's.
func (s *side) printPrediction() {
	command := map[string]string{"pyroscope": "estimate", "skerry": "usage"}[s.name]
	if command == "" {
		return
	}
	output, err := exec.Command(*skerry, command, "-addr", s.conn.Target()).CombinedOutput()
	if err != nil {
		s.b.Errorf("%s: %v: %s", command, err, output)
	}
	for line := range strings.Lines(string(output)) {
		if strings.Contains(line, "PUTs") || strings.Contains(line, "bucket requests") {
			fmt.Printf("%s: %s", command, line)
		}
	}
}

// table holds figures by their names, with a value for each side.
type table struct {
	names  []string
	values map[string][]float64
}

func (t *table) add(name string, value float64) {
	if t.values == nil {
		t.values = map[string][]float64{}
	}
	if t.values[name] == nil {
		t.names = append(t.names, name)
	}
	t.values[name] = append(t.values[name], value)
}

func (t *table) print(sides string) {
	fmt.Printf("%-64s %s (ratio to the first)\n", "", sides)
	for _, name := range t.names {
		fmt.Printf("%-64s %8.2f", name, t.values[name][0])
		for _, value := range t.values[name][1:] {
			ratio := fmt.Sprintf("(%.2f)", value/t.values[name][0])
			if t.values[name][0] == 0 {
				ratio = ""
			}
			fmt.Printf(" | %8.2f %6s", value, ratio)
		}
		fmt.Println()
	}
}
