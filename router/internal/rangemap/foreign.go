package rangemap

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

var (
	// ErrSuperseded means that another cluster has replaced the router's cluster. The router must stop.
	ErrSuperseded = errors.New("the router's cluster is superseded")
	// errStranded means that only nodes of another cluster answer at the addresses that the router knows.
	errStranded = errors.New("the router's cluster is gone")
)

// strandedAfter is how long the router's own cluster must be unresponsive before Fault returns errStranded. While the router watches the
// map on a healthy node, it gets responses at shorter intervals.
const strandedAfter = watchPing + watchPingTimeout

// Fault returns the reason why the router cannot serve, or nil. Before the router has a map, the only reason is that the seeds belong to
// two clusters. Afterwards there are two reasons: the router's cluster was superseded, or another cluster has taken over the addresses
// of its nodes. A router never switches clusters by itself, because the other cluster may be a test copy.
func (w *Watcher) Fault() error {
	if conflict := w.source.conflict.Load(); conflict != nil && !w.source.Ready() {
		return *conflict
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.successor == "" && w.foreign == "" {
		return nil
	}
	own := w.source.Map().Proto().GetCluster().GetClusterId()
	switch {
	case w.successor != "":
		return fmt.Errorf("%w: cluster %.64q has taken the place of cluster %s; restart this router", ErrSuperseded, w.successor, own)
	case time.Since(w.fresh) > strandedAfter:
		return fmt.Errorf("%w: no node of cluster %s responds, and nodes of cluster %.64q respond instead; "+
			"to switch to that cluster, restart this router",
			errStranded, own, w.foreign)
	}
	return nil
}

// identifyNodes starts a background check of which cluster the seeds and the map's nodes belong to, unless one is running.
func (w *Watcher) identifyNodes() {
	m := w.source.Map()
	if m == nil || !w.identifying.CompareAndSwap(false, true) {
		return
	}
	w.source.background.Start(func(ctx context.Context) {
		defer w.identifying.Store(false)
		w.noteClusters(m.Proto().GetCluster().GetClusterId(), w.source.greet(ctx, w.clientsToIdentify(m)))
	})
}

// identifiedNodes limits how many of the map's nodes one check calls.
const identifiedNodes = 8

// clientsToIdentify returns the seeds and a sample of the map's nodes. The sample is included because the only nodes that survived a
// disaster may not be seeds.
func (w *Watcher) clientsToIdentify(m *clusterv1.Map) []nodev1.NodeServiceClient {
	clients := slices.Clone(w.source.seeds())
	nodes := slices.DeleteFunc(slices.Clone(m.Proto().GetNodes()), (*clusterv1.Node).Gone)
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	for _, node := range nodes[:min(len(nodes), identifiedNodes)] {
		// These calls carry no cluster id, so that nodes of any cluster respond.
		if client, err := w.source.nodes.NodeClient(node); err == nil {
			clients = append(clients, client)
		}
	}
	return clients
}

func (w *Watcher) noteClusters(own string, responses []*nodev1.HelloResponse) {
	w.mu.Lock()
	defer w.mu.Unlock()
	ownAnswers := false
	for _, hello := range responses {
		switch {
		case slices.Contains(hello.GetPredecessors(), own):
			w.successor = hello.GetClusterId()
		case hello.GetClusterId() == own:
			ownAnswers = true
		case hello.GetClusterId() != "":
			w.foreign = hello.GetClusterId()
		}
	}
	if ownAnswers {
		w.foreign = ""
	}
}
