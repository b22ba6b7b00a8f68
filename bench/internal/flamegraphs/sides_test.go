package flamegraphs

import (
	"flag"
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skerrydb/skerry/bench/local/addresstest"
	"github.com/skerrydb/skerry/proto/adaptiveplacement"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// This file starts the metastores whose bucket requests are compared.

var (
	sideNames = flag.String("sides", "pyroscope,pyroscope-1,skerry",
		"metastores to compare with the first; pyroscope-N limits tenants to N shards, "+
			"skerry-N sets shard-services, and skerry-off turns fewer-objects off")
	warmUp   = flag.Duration("warm-up", 150*time.Second, "load before the requests are counted")
	duration = flag.Duration("duration", 10*time.Minute, "load while the requests are counted")
)

// side is a metastore with a bucket of its own.
type side struct {
	*rig
	name string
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

func startSide(b *testing.B, name string) *side {
	s := &side{rig: newBucket(b), name: name}
	s.storage = append(s.storage, "-storage.s3.endpoint="+proxy(b, s.s3, s.writes.count))
	switch program, variant, _ := strings.Cut(name, "-"); program {
	case "skerry":
		s.startSkerry()
		if variant == "off" {
			s.command("settings", "set", "fewer-objects=off")
		} else if variant != "" {
			s.command("settings", "set", "shard-services="+variant)
		}
	case "pyroscope":
		if variant != "" {
			s.flags = []string{"-adaptive-placement.tenant-shards=" + variant}
		}
		s.startMetastore()
	default:
		b.Fatalf("-sides has %q: want pyroscope, pyroscope-N, skerry, skerry-N or skerry-off", name)
	}
	return s
}

func (s *side) startMetastore() {
	api, raft := addresstest.Free(s.b, loopback), addresstest.Free(s.b, loopback)
	s.metastore = api + "/" + raft
	s.startPyroscope("metastore", "-server.grpc-listen-port="+strings.TrimPrefix(api, loopback+":"),
		"-metastore.raft.bind-address="+raft, "-metastore.raft.advertise-address="+raft, "-metastore.raft.server-id="+raft)
	s.connect(api)
	await(s.b, "Pyroscope's metastore", func() bool {
		_, err := metastorev1.NewTenantServiceClient(s.conn).GetTenants(s.b.Context(), &metastorev1.GetTenantsRequest{})
		return err == nil
	})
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

func (t *table) print() {
	fmt.Printf("%-52s %s (ratio to the first)\n", "", *sideNames)
	for _, name := range t.names {
		fmt.Printf("%-52s %8.2f", name, t.values[name][0])
		for _, value := range t.values[name][1:] {
			fmt.Printf(" | %8.2f (%.2f)", value, value/t.values[name][0])
		}
		fmt.Println()
	}
}
