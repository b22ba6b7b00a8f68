package mirror

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skerrydb/skerry/proto/adaptiveplacement"
	"github.com/skerrydb/skerry/storage/objects"
)

// Pyroscope's metastore counts each added block as current load, whatever its age. When the mirror copies to it, it gets the whole
// history within minutes, and then writes placement rules that spread even small services over all shards.

const (
	rulesName     = "adaptive_placement/placement_rules.binpb"
	maxRulesBytes = 64 << 20
	// placementInterval is the time between two reads of the rules. Pyroscope writes them every 15 s.
	placementInterval = 5 * time.Second
	// A shard limit counts as inflated if it has grown by more than this factor. Real load doubles a limit at each step.
	inflation = 2
)

// shardLimits summarises over how many shards the rules spread each service. The median shows small services, which the highest limit would hide.
type shardLimits struct {
	Highest uint64 `json:"highest"`
	Median  uint64 `json:"median"`
	// OfTenants is set if a rule limits the shards of its tenant.
	OfTenants bool `json:"-"`
}

// readShardLimits reads the placement rules. Without rules, each service has one shard.
func (m *Mirror) readShardLimits(ctx context.Context) (shardLimits, error) {
	content, err := m.options.Bucket.Get(ctx, rulesName, maxRulesBytes)
	if err != nil && !errors.Is(err, objects.ErrNotFound) && !errors.Is(err, objects.ErrTooLarge) {
		return shardLimits{}, err
	}
	rules := &adaptiveplacement.PlacementRules{}
	if rules.UnmarshalVT(content) != nil || len(rules.GetDatasets()) == 0 { // Distributors cannot use damaged rules either.
		return shardLimits{Highest: 1, Median: 1}, nil
	}
	var limits []uint64
	ofTenants := false
	for _, dataset := range rules.GetDatasets() {
		limits = append(limits, max(1, dataset.GetDatasetShardLimit()))
		ofTenants = ofTenants || dataset.GetTenantShardLimit() > 0
	}
	slices.Sort(limits)
	return shardLimits{limits[len(limits)-1], limits[(len(limits)-1)/2], ofTenants}, nil
}

// placementWatch warns when the copied blocks have raised the shard limits in the placement rules, and again when the limits rise further.
type placementWatch struct {
	mirror *Mirror
	warned shardLimits
}

func (w *placementWatch) run(ctx context.Context) error {
	now, err := w.mirror.readShardLimits(ctx)
	if now.OfTenants && !w.warned.OfTenants {
		w.warned.OfTenants = true
		w.mirror.notef("the placement rules limit the shards of tenants: a tenant that grows gets no more " +
			"until Pyroscope's metastore runs without -adaptive-placement.stats-confidence-period")
	}
	before := w.mirror.state.get().ShardLimits
	if before.Highest > 0 && (now.Highest > max(inflation*before.Highest, w.warned.Highest) || now.Median > max(inflation*before.Median, w.warned.Median)) {
		w.warned = now
		w.mirror.notef("warning: the placement rules now spread a service over up to %d shards instead of %d, and the median service over %d instead of %d; "+
			"Pyroscope's metastore takes the copied blocks for present load: restart it with -adaptive-placement.stats-confidence-period=24h, "+
			"and see \"The way back\" in docs/switching.md", now.Highest, before.Highest, now.Median, before.Median)
	}
	return err
}
