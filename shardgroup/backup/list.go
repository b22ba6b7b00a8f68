package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"uuid"

	"github.com/skerrydb/skerry/internal/shell"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// recentMax is the number of backup ids in a cluster's "recent" object. That object exists because, in some object stores,
// listings lag behind writes and deletions, while reading an object by name always gives the current content.
const recentMax = 32

func recentOf(cluster string) string { return cluster + "/recent" }

// recent returns the ids of the latest backups that were published or about to be published. Some of these backups may not exist.
func (s Store) recent(ctx context.Context, cluster string) ([]string, error) {
	content, err := s.Bucket.Get(ctx, recentOf(cluster), objectMax)
	if err != nil && !errors.Is(err, objects.ErrNotFound) {
		return nil, fmt.Errorf("read from %s: %w", s.Place, err)
	}
	return slices.DeleteFunc(strings.Fields(string(content)), func(id string) bool { return !isID(id) }), nil
}

// announce adds a backup's id to the "recent" object before the manifest is written. The caller holds the lock.
func (s Store) announce(ctx context.Context, e Entry) error {
	ids, err := s.recent(ctx, e.Cluster)
	if err != nil {
		return err
	}
	ids = append(ids[max(0, len(ids)-recentMax+1):], e.ID)
	if err := s.Bucket.Put(ctx, recentOf(e.Cluster), []byte(strings.Join(ids, "\n")+"\n")); err != nil {
		return fmt.Errorf("write to %s: %w", s.Place, err)
	}
	return nil
}

// exists checks for a manifest by name, without relying on a listing.
func (s Store) exists(ctx context.Context, e Entry) (bool, error) {
	_, err := s.Bucket.Attributes(ctx, e.name())
	switch {
	case errors.Is(err, objects.ErrNotFound):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("read from %s: %w", s.Place, err)
	}
	return true, nil
}

// entries returns the backups of one cluster, oldest first.
func (s Store) entries(ctx context.Context, cluster string) ([]Entry, error) {
	listed, err := s.below(ctx, Entry{Cluster: cluster}.name())
	if err != nil {
		return nil, err
	}
	recent, err := s.recent(ctx, cluster)
	if err != nil {
		return nil, err
	}
	for _, id := range recent {
		if _, known := listed[id]; known {
			continue
		}
		found, err := s.exists(ctx, Entry{cluster, id})
		if err != nil {
			return nil, err
		}
		if found {
			listed[id] = objects.Entry{}
		}
	}
	var all []Entry
	for _, id := range slices.Sorted(maps.Keys(listed)) {
		if isID(id) {
			all = append(all, Entry{cluster, id})
		}
	}
	return all, nil
}

// List returns the backups of all clusters, oldest first. The list may include backups that were just removed, for which Open returns
// objects.ErrNotFound. If some clusters cannot be read, such as those of other users, it returns the rest with the error.
func (s Store) List(ctx context.Context) ([]Entry, error) {
	clusters, err := s.below(ctx, "")
	if err != nil {
		return nil, err
	}
	var all []Entry
	for cluster, entry := range clusters {
		if _, err := uuid.Parse(cluster); err != nil || !entry.Prefix {
			continue
		}
		entries, unread := s.entries(ctx, cluster)
		all, err = append(all, entries...), cmp.Or(err, unread)
	}
	slices.SortFunc(all, func(a, b Entry) int { return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Cluster, b.Cluster)) })
	return all, err
}

// ErrNoBackup is the error of Find if the store does not have the backup.
var ErrNoBackup = errors.New("there is no backup")

// Find returns the backup with the given id. If id is empty, it returns the newest backup. In that case, all backups in the store
// must come from one cluster, or from that cluster and older clusters that it has replaced.
func (s Store) Find(ctx context.Context, id string) (Entry, error) {
	all, err := s.List(ctx)
	if err != nil && !slices.ContainsFunc(all, func(e Entry) bool { return e.ID == id }) {
		return Entry{}, err
	}
	// newest collects the latest backup of each cluster, newest first.
	var newest []Entry
	for _, e := range slices.Backward(all) {
		if id != "" && e.ID != id || slices.ContainsFunc(newest, func(other Entry) bool { return other.Cluster == e.Cluster }) {
			continue
		}
		found, err := s.exists(ctx, e)
		if err != nil {
			return Entry{}, err
		}
		if found {
			newest = append(newest, e)
		}
	}
	switch {
	case len(newest) == 1:
		return newest[0], nil
	case len(newest) == 0 && (id == "" || len(all) == 0):
		return Entry{}, fmt.Errorf("%w in %s: use the directory or bucket that was passed to skerry backup -to LOCATION", ErrNoBackup, s.Place)
	case len(newest) == 0:
		return Entry{}, fmt.Errorf("%w %s: see: %s", ErrNoBackup, id, shell.Command("backup list", s.Place))
	}
	if current := s.withoutPredecessors(ctx, newest); len(current) == 1 {
		return current[0], nil
	}
	return Entry{}, fmt.Errorf("%[1]s has backups of several clusters: name one, such as %[1]s/%[2]s; see: %[3]s",
		s.Place, newest[0].ID, shell.Command("backup list", s.Place))
}

// withoutPredecessors drops the backups of clusters that another cluster has replaced. If a manifest cannot be read, it returns
// no backups, which forces the user to name one explicitly.
func (s Store) withoutPredecessors(ctx context.Context, entries []Entry) []Entry {
	var backups []Backup
	for _, e := range entries {
		b, err := s.Open(ctx, e)
		if err != nil {
			return nil
		}
		backups = append(backups, b)
	}
	var current []Entry
	for i, old := range backups {
		if !slices.ContainsFunc(backups, func(b Backup) bool { return b.succeeds(old) }) {
			current = append(current, entries[i])
		}
	}
	return current
}

// succeeds reports whether b's cluster has replaced the cluster of old, which must be that cluster's newest backup. A restored cluster counts as replacing its
// original only if the original has made no backup since the restore, because otherwise both may be in use.
func (b Backup) succeeds(old Backup) bool {
	cluster := b.GetMap().GetCluster()
	if cluster.Supersedes(old.Cluster()) {
		return true
	}
	r := cluster.GetRestoration()
	return b.Cluster() != old.Cluster() && r.GetClusterId() == old.Cluster() &&
		r.GetState() == clusterv1.Restoration_STATE_DONE && old.GetTakenAt() < cluster.GetCreatedAt()
}
