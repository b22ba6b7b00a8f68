package statuspage

import (
	"context"

	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/config/clustersettings"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
)

type settingsView struct {
	Cluster       []clustersettings.View
	Set, Defaults []config.InForce
}

func (p *Pages) settings(ctx context.Context, f *frame) (v settingsView) {
	for _, setting := range p.options.Settings() {
		if setting.From == config.FromDefault {
			v.Defaults = append(v.Defaults, setting)
		} else {
			v.Set = append(v.Set, setting)
		}
	}
	status, err := p.admin.Status(ctx, &adminv1.StatusRequest{})
	if f.failed("The cluster's settings are not known", err) {
		return v
	}
	v.Cluster = clustersettings.Views(status.GetMap())
	return v
}
