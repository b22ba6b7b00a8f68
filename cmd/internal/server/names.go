package server

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/dns"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// namesInterval is the longest time between two checks for host names whose DNS lookups fail or are slow.
const namesInterval = 10 * time.Second

// prefetchInterval is the time after which the names of all nodes are looked up again. DNS may learn the address of a node
// only some time after the node has started.
const prefetchInterval = time.Minute

func (s *server) startWatchingNames() {
	gauge := s.gauge("skerry_dns_troubled_names",
		"Host names whose last DNS lookup failed or took over a second. Their last good addresses are used. The log lists the names.", nil)
	s.background.Go(func() { s.watchNames(s.streams, gauge) })
}

// watchNames looks up the host names of each node that has started, and reports DNS problems. It resolves the names before they are
// needed. Followers first connect to each other when their leader has failed, to hold an election, and the same failure may have
// taken out DNS too.
func (s *server) watchNames(ctx context.Context, gauge prometheus.Gauge) {
	var boots map[string]uint64
	var reported map[string]string
	prefetched := time.Now()
	for {
		if time.Since(prefetched) >= prefetchInterval {
			boots, prefetched = nil, time.Now()
		}
		changed := s.router.Maps().Changed()
		if m := s.router.Maps().Map(); m != nil {
			boots = s.prefetchNames(m.Proto().GetNodes(), boots)
		}
		problems := dns.Default.Problems()
		gauge.Set(float64(len(problems)))
		for name, problem := range problems {
			if reported[name] == "" {
				s.log.Warn("DNS lookups of a host name fail or are slow; the last addresses that the name resolved to, if any, are used: "+
					"check the name and the nameservers",
					zap.String("name", name), zap.String("problem", problem))
			}
		}
		reported = problems
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-time.After(namesInterval):
		}
	}
}

// prefetchNames starts DNS lookups for the nodes that are new or have restarted. It detects a restart by comparing each node's boot
// count (its number of starts) with the counts from the previous call. It returns the current boot counts.
func (s *server) prefetchNames(nodes []*clusterv1.Node, before map[string]uint64) map[string]uint64 {
	boots := map[string]uint64{}
	for _, node := range nodes {
		id := node.GetNodeId()
		boots[id] = node.GetBoots()
		previous, known := before[id]
		if node.Gone() || known && previous == boots[id] || s.node != nil && id == s.node.ID() {
			continue
		}
		dns.Default.Prefetch(node.GetApiAddress())
		if s.node != nil {
			dns.Default.Prefetch(node.GetRaftAddress())
		} else {
			// Call Expect here only in a router that has no node. In a process with a node, the node's address book calls Expect,
			// because the address book learns of restarts sooner than the range map does.
			dns.Default.Expect(node.GetIp(), node.GetApiAddress())
		}
	}
	return boots
}
