package mirror

import (
	"context"
	"errors"
	"time"

	"github.com/skerrydb/skerry/proto/adaptiveplacement"
	"github.com/skerrydb/skerry/storage/objects"
)

// Pyroscope's metastore counts each added block as present load, whatever its age. On the way back it gets the whole history within
// minutes, and then writes placement rules that spread even small services over all shards.

const (
	rulesName     = "adaptive_placement/placement_rules.binpb"
	maxRulesBytes = 64 << 20
	// placementInterval is the time between two reads of the rules. Pyroscope writes them every 15 s.
	placementInterval = 5 * time.Second
	// A shard limit counts as inflated if it is more than inflation times the highest limit at the mirror's start. Real load doubles
	// a limit at each step.
	inflation = 2
)

// widestDataset returns the dataset with the highest shard limit in the placement rules. It returns nil if there are no rules.
func (m *Mirror) widestDataset(ctx context.Context) (widest *adaptiveplacement.DatasetPlacement, err error) {
	content, err := m.options.Bucket.Get(ctx, rulesName, maxRulesBytes)
	if err != nil && !errors.Is(err, objects.ErrNotFound) && !errors.Is(err, objects.ErrTooLarge) {
		return nil, err
	}
	rules := &adaptiveplacement.PlacementRules{}
	if rules.UnmarshalVT(content) != nil {
		return nil, nil // Distributors cannot use damaged rules either.
	}
	for _, dataset := range rules.GetDatasets() {
		if dataset.GetDatasetShardLimit() > widest.GetDatasetShardLimit() {
			widest = dataset
		}
	}
	return widest, nil
}

// placementWatch warns when the copy has inflated the placement rules, and again when that gets worse.
type placementWatch struct {
	mirror *Mirror
	warned uint64
}

func (w *placementWatch) run(ctx context.Context) error {
	widest, err := w.mirror.widestDataset(ctx)
	before, limit := w.mirror.state.get().ShardLimit, widest.GetDatasetShardLimit()
	if before > 0 && limit > inflation*before && limit > w.warned {
		w.warned = limit
		w.mirror.notef("warning: the placement rules now spread the service %q over up to %d shards, and no service had more than %d before; "+
			"Pyroscope's metastore takes the copied blocks for present load: restart it with -adaptive-placement.stats-confidence-period=24h, "+
			"and see \"The way back\" in docs/switching.md", widest.GetName(), limit, before)
	}
	return err
}
