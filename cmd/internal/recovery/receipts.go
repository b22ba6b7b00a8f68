package recovery

import (
	"context"
	"slices"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// remainsMax bounds the objects that a receipt names. The next ones appear once these are gone.
	remainsMax = 10
	// orphanReads is the number of footers that a node reads at a time. It is low, so that clients go first.
	orphanReads = 8
)

// DeletionCheck returns the check with which a node completes deletions. It calls the cluster through the node's router.
func DeletionCheck(routing *router.Router) backup.DeletionCheck {
	return func(ctx context.Context, bucket objects.Bucket, due []backup.Deletion) (map[backup.Deletion][]string, error) {
		conn, stop, err := routing.Connect(router.MaxMessageBytes)
		if err != nil {
			return nil, err
		}
		defer stop()
		return NewIndex(&Client{Addr: "this node", Timeout: time.Minute}, conn, "").checkDeletions(ctx, bucket, due)
	}
}

// checkDeletions searches the bucket for the deletions of which the cluster knows no object any more, and gives their orphans
// tombstones. It returns what must stay of each. A deletion that waits for a worker is left out.
func (i *Index) checkDeletions(ctx context.Context, bucket objects.Bucket, due []backup.Deletion,
) (map[backup.Deletion][]string, error) {
	emptied, err := i.emptied(ctx, due)
	if err != nil || len(emptied) == 0 {
		return nil, err
	}
	options := rebuild.Options{Concurrency: orphanReads}
	if options.Tombstones, _, err = i.tombstones(ctx); err != nil {
		return nil, err
	}
	var unwanted LeftoverReport
	remains, waiting := map[backup.Deletion][]string{}, map[backup.Deletion]bool{}
	err = rebuild.FindOrphans(ctx, bucket, i, options, emptied, func(orphan rebuild.Orphan) {
		if orphan.Stays == "" {
			unwanted.note(orphan.Leftover)
		}
		for _, d := range orphan.Of {
			if orphan.Stays == "" {
				waiting[d] = true
			} else if len(remains[d]) < remainsMax {
				remains[d] = append(remains[d], orphan.Stays)
			}
		}
	})
	if err != nil {
		return nil, err
	}
	// The search has taken each indexed block for free of the data. That is wrong if a dead letter or a rebuild has added one.
	if still, err := i.emptied(ctx, emptied); err != nil || len(still) < len(emptied) {
		return nil, err
	}
	checked := map[backup.Deletion][]string{}
	for _, d := range slices.DeleteFunc(emptied, func(d backup.Deletion) bool { return waiting[d] }) {
		checked[d] = remains[d]
	}
	return checked, unwanted.addTombstones(ctx, i)
}

// emptied returns those of the deletions that all groups have applied, and of which they have no block and no tombstone.
func (i *Index) emptied(ctx context.Context, due []backup.Deletion) (all []backup.Deletion, err error) {
	progress := map[string]*nodev1.ListServiceDeletionsResponse{}
	for _, d := range due {
		if progress[d.Tenant] == nil {
			request := &adminv1.ListServiceDeletionsRequest{Tenant: d.Tenant}
			if progress[d.Tenant], err = ask(ctx, i.client, i.operator.Admin.ListServiceDeletions, request); err != nil {
				return nil, err
			}
		}
		isEmptied := func(known *nodev1.ServiceDeletion) bool {
			return backup.DeletionOf(known.Of(d.Tenant)) == d && known.Emptied()
		}
		if slices.ContainsFunc(progress[d.Tenant].All(), isEmptied) {
			all = append(all, d)
		}
	}
	return all, nil
}
