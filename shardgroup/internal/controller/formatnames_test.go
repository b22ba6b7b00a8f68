package controller

import (
	"errors"
	"testing"
	"time"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// A router of an older release does not block the activation of a data format if only a dead node's last report mentions that router.
func TestOldReportsKeepNoFormat(t *testing.T) {
	now := planner.Time(time.Hour)
	heard := func(silent time.Duration) error {
		o := &operating{
			Controller: &Controller{}, request: &nodev1.OperateRequest{},
			picture: placement.Picture{
				Now: now, Map: &clusterv1.RangeMap{Cluster: &clusterv1.Cluster{}, Nodes: []*clusterv1.Node{{NodeId: "a"}}},
				Nodes: map[string]placement.NodeView{"a": {LastHeard: now.Add(-silent), Report: &nodev1.NodeReport{NamelessCallers: []string{"10.0.0.9"}}}},
			},
		}
		return o.namesKnown(clusterv1.SecondFormat)
	}
	if err := heard(time.Second); !errors.Is(err, fault.ErrUnwise) {
		t.Errorf("a router of the first release calls: %v", err)
	}
	if err := heard(2 * cluster.NamelessPatience); err != nil {
		t.Errorf("a node that is silent: %v", err)
	}
}
