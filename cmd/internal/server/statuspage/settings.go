package statuspage

import (
	"context"
	"slices"

	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/config/clustersettings"
	"github.com/skerrydb/skerry/cmd/internal/migrate/mirror"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

type settingsView struct {
	Cluster       []clustersettings.View
	Set, Defaults []config.InForce
	// Mirror is set while a mirror has reserved the bucket. Progress is nil if this process cannot read the bucket.
	Mirror   *nodev1.BucketReport
	Progress *mirror.Progress
}

func (p *Pages) settings(ctx context.Context, f *frame) (v settingsView) {
	for _, setting := range p.options.Settings {
		if setting.From == config.FromDefault {
			v.Defaults = append(v.Defaults, setting)
		} else {
			v.Set = append(v.Set, setting)
		}
	}
	stateCall := call(ctx, p.admin.ClusterState, &adminv1.ClusterStateRequest{})
	status, err := p.admin.Status(ctx, &adminv1.StatusRequest{})
	if f.failed("The cluster's settings are not known", err) {
		return v
	}
	v.Cluster = clustersettings.Views(status.GetMap().GetCluster().GetSettings())
	response, err := stateCall()
	f.failed("Cannot determine whether a mirror is running", leaderless(response, err))
	nodes := response.GetState().GetNodes()
	holding := slices.IndexFunc(nodes, func(n *nodev1.NodeLiveness) bool { return n.GetAlive() && n.GetReport().GetBucket().GetMirror() })
	if holding < 0 {
		return v
	}
	v.Mirror = nodes[holding].GetReport().GetBucket()
	if p.options.Mirror != nil {
		progress, err := p.options.Mirror(ctx)
		if !f.failed("The mirror's progress is not known", err) {
			v.Progress = &progress
		}
	}
	return v
}
