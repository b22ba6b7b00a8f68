package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/durable"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// mapFile stores the node's last known map, so that the node can start and find its peers while the directory is unavailable.
const mapFile = "map.pb"

// loadMapFile returns nil if there is no such file.
func loadMapFile(dir, name string) (*clusterv1.RangeMap, error) {
	content, err := os.ReadFile(filepath.Join(dir, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", fault.ErrDataDir, err)
	}
	m := &clusterv1.RangeMap{}
	if err := m.UnmarshalVT(content); err != nil {
		return nil, fault.Unusable(dir, "", "%s is corrupt", name)
	}
	return m, nil
}

func saveMapFile(dir, name string, m *clusterv1.RangeMap) error {
	content, err := m.MarshalVT()
	if err != nil {
		return err
	}
	return durable.Write(dir, name, content)
}

// LastMap returns the newest map of a stopped node, or nil. It compares the given map from the node's store with the map files in the
// data directory.
func LastMap(dir string, stored *clusterv1.RangeMap) (*clusterv1.RangeMap, error) {
	newest := stored
	for _, name := range []string{mapFile, foundingFile} {
		m, err := loadMapFile(dir, name)
		if err != nil && newest == nil {
			return nil, err
		}
		if m.GetCluster().GetMapVersion() > newest.GetCluster().GetMapVersion() {
			newest = m
		}
	}
	return newest, nil
}
