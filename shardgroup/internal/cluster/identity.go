package cluster

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"uuid"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/durable"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// Identity names the node and cluster that own a data directory. It is written before any other file. The ids never change,
// except that a waiting node gets its cluster id later.
type Identity struct {
	// Format is the version of the data directory's layout.
	Format int `json:"format"`
	// ClusterID is empty while the node waits to bootstrap or join a cluster.
	ClusterID string `json:"cluster_id,omitempty"`
	NodeID    string `json:"node_id"`
	// Founders is the number of nodes that bootstrapped the cluster, or 0 if this node did so alone.
	Founders int `json:"founders,omitempty"`
}

// origin is how a node became a member of its cluster.
type origin int

const (
	Alone   origin = iota // the node bootstrapped the cluster alone
	founded               // the node bootstrapped the cluster with other nodes
	waited                // the node started without a cluster, and waited for one
	origins
)

// identityFormatFirst is the lowest value of Identity.Format that any release has written. Each data format has three such values, one
// for each origin (the way the node joined its cluster): 11 to 13 for data format 1, 14 to 16 for data format 2, and so on.
const identityFormatFirst = 11

// identityFormat returns the value of Identity.Format for an origin and a data format.
func identityFormat(came origin, data uint32) int {
	return identityFormatFirst + int(came) + int(origins)*int(data-clusterv1.FirstFormat)
}

func (id Identity) Origin() origin { return origin((id.Format - identityFormatFirst) % int(origins)) }

const (
	identityFile = "identity.json"
)

// LoadIdentity reads the identity of a data directory. If the directory is missing or empty, it stores and returns the given identity.
func LoadIdentity(dir string, fresh Identity) (Identity, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return Identity{}, fmt.Errorf("%w: %w", fault.ErrDataDir, err)
	}
	content, err := os.ReadFile(filepath.Join(dir, identityFile))
	if errors.Is(err, fs.ErrNotExist) {
		return newIdentity(dir, fresh)
	}
	if err != nil {
		return Identity{}, fmt.Errorf("%w: %w", fault.ErrDataDir, err)
	}
	// Check the format before the strict decoding, because a newer format may have other fields.
	var id Identity
	if err := json.Unmarshal(content, &id); err != nil {
		return Identity{}, fault.Unidentified(dir, "%s is corrupt (%w)", identityFile, err)
	}
	if newest := identityFormat(waited, clusterv1.MaxFormat); id.Format > newest {
		return Identity{}, fmt.Errorf("%w %s: it has format %d, this release knows formats up to %d: run the release that wrote it, or a newer one",
			fault.ErrDataDir, dir, id.Format, newest)
	}
	if id.Format >= 1 && id.Format < identityFormatFirst {
		return Identity{}, fmt.Errorf("%w %s: it has format %d from a development build, which no release can read: "+
			"start with an empty directory, or run the build that wrote it", fault.ErrDataDir, dir, id.Format)
	}
	decoder := json.NewDecoder(bytes.NewReader(content))
	decoder.DisallowUnknownFields()
	err = decoder.Decode(&id)
	waits := id.Origin() == waited && id.ClusterID == ""
	if err == nil && (id.Format < 1 || !waits && !isUUID(id.ClusterID) || !isUUID(id.NodeID)) {
		err = errors.New("the file lacks a valid format number, cluster id or node id")
	}
	if err != nil {
		return Identity{}, fault.Unidentified(dir, "%s is corrupt (%w)", identityFile, err)
	}
	return id, nil
}

// ReadIdentity is like LoadIdentity, but never creates or changes anything.
func ReadIdentity(dir string) (Identity, error) {
	if _, err := os.Stat(filepath.Join(dir, identityFile)); err != nil {
		return Identity{}, fmt.Errorf("%s is not the data directory of a node: %w", dir, err)
	}
	return LoadIdentity(dir, Identity{})
}

func newIdentity(dir string, id Identity) (Identity, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return Identity{}, fmt.Errorf("%w: %w", fault.ErrDataDir, err)
	}
	// Ignore the temporary file that a crash may have left while the identity was being written.
	entries = slices.DeleteFunc(entries, func(e os.DirEntry) bool {
		return e.Name() == durable.TemporaryPrefix+identityFile || foreignTo(e.Name())
	})
	if slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() == "store" || e.Name() == "raft" }) {
		return Identity{}, fault.Unidentified(dir, "%s is missing, although the directory holds data", identityFile)
	}
	if len(entries) > 0 {
		return Identity{}, fmt.Errorf("%w %s: it holds files (%s, …) but no %s, so the files are not Skerry's: choose an empty or a new directory",
			fault.ErrDataDir, dir, entries[0].Name(), identityFile)
	}
	return id, id.write(dir)
}

func (id Identity) write(dir string) error {
	content, err := json.MarshalIndent(id, "", "  ")
	if err != nil {
		return err
	}
	if err := durable.Write(dir, identityFile, append(content, '\n')); err != nil {
		return fmt.Errorf("%w: %w", fault.ErrDataDir, err)
	}
	return nil
}

// raised returns the identity with its Format field raised to match the given data format. Builds that do not know that format then
// refuse to use the data directory.
func (id Identity) raised(data uint32) Identity {
	id.Format = max(id.Format, identityFormat(id.Origin(), min(data, clusterv1.MaxFormat)))
	return id
}

// Join makes a waiting node part of a cluster, durably.
func (id Identity) Join(dir, clusterID string, founders int) (Identity, error) {
	id.ClusterID, id.Founders = clusterID, founders
	return id, id.write(dir)
}

// FoundedAlone returns the identity of a new node that bootstraps a single-node cluster.
func FoundedAlone() Identity {
	return Identity{Format: identityFormat(Alone, clusterv1.MaxFormat), ClusterID: uuid.New().String(), NodeID: uuid.New().String()}
}

// FoundedWith returns the identity of a new node that bootstraps a cluster with other nodes.
func FoundedWith(m *clusterv1.RangeMap, nodeID string) Identity {
	return Identity{
		Format: identityFormat(founded, m.GetCluster().FormatOrFirst()), ClusterID: m.GetCluster().GetClusterId(), NodeID: nodeID,
		Founders: len(m.GetNodes()),
	}
}

// Waiting is the identity of a new node without a cluster.
func Waiting() Identity {
	return Identity{Format: identityFormat(waited, clusterv1.FirstFormat), NodeID: uuid.New().String()}
}

const bootsFile = "boots"

// ReadBoots returns how many times a node has started on a data directory. Other nodes use the number to pick the node's newest
// addresses, and to recognize an old copy of the directory.
func ReadBoots(dir string) (uint64, error) {
	path := filepath.Join(dir, bootsFile)
	content, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return 0, nil
	case err != nil:
		return 0, fmt.Errorf("%w: %w", fault.ErrDataDir, err)
	}
	boots, err := strconv.ParseUint(strings.TrimSpace(string(content)), 10, 64)
	if err != nil {
		return 0, fault.Unusable(dir, "", "%s is corrupt", bootsFile)
	}
	return boots, nil
}

// WriteBoots stores the number of starts durably.
func WriteBoots(dir string, boots uint64) error {
	return durable.Write(dir, bootsFile, []byte(strconv.FormatUint(boots, 10)+"\n"))
}

// IdentityPath returns the file that holds the identity of a data directory.
func IdentityPath(dir string) string { return filepath.Join(dir, identityFile) }

func isUUID(text string) bool {
	_, err := uuid.Parse(text)
	return err == nil
}
