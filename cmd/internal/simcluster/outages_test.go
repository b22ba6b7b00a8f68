package simcluster

import (
	"testing"
	"time"

	"github.com/skerrydb/skerry/internal/simnet"
	"github.com/skerrydb/skerry/internal/slowtest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// Four groups with consecutive places in the map are lost in turn.
func TestLostGroupHarmsNobodyElse(t *testing.T) {
	slowtest.Skip(t)
	simnet.Test(t, func(t *testing.T) {
		plan := Plan{
			Options: Options{Length: time.Minute}, Start: time.Date(2030, 1, 1, 11, 55, 0, 0, time.UTC),
			Format: clusterv1.MaxFormat, Groups: 3, Outages: 4,
		}
		if _, err := Run(t.Context(), plan, t.TempDir()); err != nil {
			t.Error(err)
		}
	})
}
