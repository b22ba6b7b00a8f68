package nemesis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skerrydb/skerry/bench/internal/clustertest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

const finalized = "upgrade finalized"

// Upgrading reports whether the run has an upgrade that is not finalized yet.
func (n *Nemesis) Upgrading() bool { return n.options.Upgrade > 0 && n.Counts()[finalized] == 0 }

// upgrade takes the next step of a rolling upgrade, if one is due. It does not wait for a restarted process, so the next fault hits a
// cluster that is still recovering.
func (n *Nemesis) upgrade(ctx context.Context) error {
	if !n.Upgrading() {
		return nil
	}
	c := n.cluster
	all := c.Processes()
	old := slices.DeleteFunc(c.Processes(), func(p *clustertest.Process) bool { return p.Path == c.Binary() })
	if time.Since(n.begun) < n.options.Upgrade*time.Duration(len(all)-len(old)+1)/time.Duration(len(all)+1) {
		return nil
	}
	if len(old) == 0 {
		n.finalize(ctx)
		return nil
	}
	p := old[n.random.IntN(len(old))]
	p.Path = c.Binary()
	n.write(event{Fault: "upgrade", On: p.Name})
	if p == c.Router {
		return errors.Join(p.Kill(), c.StartRouter())
	}
	for _, node := range n.members() {
		if node.Process == p {
			return errors.Join(n.stop(node), node.Start())
		}
	}
	return n.upgrade(ctx) // a spare node needs no restart
}

// finalize makes one attempt to activate the newest data format. The old release may have that format already.
func (n *Nemesis) finalize(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, operateTimeout)
	defer cancel()
	output, err := n.cluster.Run(ctx, "upgrade", "finalize", "-addr", n.some(1)[0].API())
	n.write(event{Fault: "upgrade finalize", Result: fmt.Sprint(output, err)})
	if err != nil {
		return
	}
	if state, err := n.state(ctx); err == nil && state.GetMap().GetCluster().FormatOrFirst() == clusterv1.MaxFormat {
		n.count(finalized)
	}
}
