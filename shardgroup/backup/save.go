package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skerrydb/skerry/internal/retry"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// attempts is how often a backup is tried, each time with newly pinned states. An attempt reuses the tables that earlier ones wrote.
	attempts = 5
	// nodesAtOnce is the number of nodes that are read in parallel.
	nodesAtOnce = 4
	readTimeout = time.Minute
)

// Options describes the backup to take.
type Options struct {
	Reach Reach
	// Map returns the cluster's map. The result may be slightly out of date.
	Map  func(context.Context) (*clusterv1.RangeMap, error)
	Kind nodev1.Manifest_Kind
	// Lost lists the groups that are being recovered; see Cut.Lost. Survivors lists the surviving nodes; see nodev1.Manifest.
	Lost      []uint64
	Survivors []*clusterv1.Node
	Version   string
	Progress  Progress
	// Unreadable, if not nil, is called for each replica that is skipped because it cannot be read. The most advanced replica of a
	// lost group is skipped only if Force is set.
	Unreadable func(group uint64, err error)
	Force      bool
}

// Take makes a backup. The backup appears in listings only after all of its tables have been read back.
func (s Store) Take(ctx context.Context, o Options) (b Backup, err error) {
	m, err := o.Map(ctx)
	if err != nil {
		return b, err
	}
	err = s.locked(ctx, m.GetCluster().GetClusterId(), o.Progress, func(ctx context.Context) error {
		w := &writer{Options: o}
		if w.stored, err = s.below(ctx, tablesOf(m.GetCluster().GetClusterId())); err != nil {
			return err
		}
		for attempt := 1; ; attempt++ {
			if b, err = w.attempt(ctx, s); !errors.Is(err, errRetryable) || attempt >= attempts+len(w.unreadable) {
				return s.cleanUpIfFull(ctx, m.GetCluster().GetClusterId(), err)
			}
			o.Progress("trying again: "+err.Error(), 0, 0)
			if !retry.Pause(ctx, time.Duration(attempt)*200*time.Millisecond) {
				return ctx.Err()
			}
		}
	})
	return b, err
}

type writer struct {
	Options

	mu sync.Mutex
	// stored has the tables that are known to be in the store.
	stored map[string]objects.Entry
	// unreadable has the replicas that earlier attempts could not read.
	unreadable map[replicaName]unreadableReplica
	// written counts the compressed bytes that all attempts have written.
	written uint64
	// The remaining fields are reset for each attempt.
	blocks, all uint64
	damaged     error
}

func (w *writer) attempt(ctx context.Context, s Store) (Backup, error) {
	m, err := w.Map(ctx)
	if err != nil {
		return Backup{}, err
	}
	cut, err := newCut(ctx, w.Reach, m, w.Lost, w.unreadable)
	if err != nil {
		return Backup{}, err
	}
	defer cut.Close()
	if err := w.checkLoss(cut); err != nil {
		return Backup{}, err
	}
	b := Backup{&nodev1.Manifest{
		Id: cut.at.UTC().Format(idLayout), TakenAt: cut.at.UnixNano(), Version: w.Version, Kind: w.Kind, Map: m, Missing: cut.Missing, Survivors: w.Survivors,
	}, s}
	w.blocks, w.all, w.damaged = 0, 0, nil
	for _, group := range slices.Sorted(maps.Keys(cut.owned)) {
		b.Parts = append(b.Parts, &nodev1.BackupPart{Group: cut.States[group]})
		if cut.saved[group] != nil {
			w.all += cut.States[group].GetBlocks()
		}
	}
	if err := w.copy(ctx, cut, b, true); err != nil {
		return b, err
	}
	if len(w.Lost) == 0 {
		found, err := b.marks(ctx)
		if err = cmp.Or(err, found.consistent()); err != nil {
			return b, err
		}
	}
	if err := w.copy(ctx, cut, b, false); err != nil {
		return b, err
	}
	for _, t := range b.Tables() {
		b.StoredBytes += uint64(w.stored[t.GetName()].Size)
	}
	b.NewBytes = min(w.written, b.StoredBytes)
	return b, markFull(b.publish(ctx))
}

// copy saves one kind of table for all groups: the tables of transfer sequence numbers if marks is true, and all other tables otherwise. Each node reads one
// group at a time.
func (w *writer) copy(ctx context.Context, cut *Cut, b Backup, marks bool) error {
	byNode := map[string][]*nodev1.BackupPart{}
	for _, part := range b.GetParts() {
		byNode[part.GetGroup().GetNodeId()] = append(byNode[part.GetGroup().GetNodeId()], part)
	}
	storing, storingCtx := errgroup.WithContext(ctx)
	storing.SetLimit(tablesAtOnce)
	reading, readingCtx := errgroup.WithContext(storingCtx)
	reading.SetLimit(nodesAtOnce)
	for node, parts := range byNode {
		reading.Go(func() error {
			for _, part := range parts {
				group := part.GetGroup().GetGroupId()
				request, into := &nodev1.ReadTableRequest{NodeId: node, Session: cut.session, GroupId: group, Spans: cut.saved[group]}, &part.Tables
				if marks {
					request.Marks, request.Spans, into = true, cut.owned[group], &part.Marks
				}
				if err := w.read(readingCtx, request, func(answer *nodev1.ReadTableResponse) {
					*into = append(*into, answer.GetTable())
					storing.Go(func() error { return w.store(storingCtx, b, answer) })
				}); err != nil {
					return w.readFailed(part.GetGroup(), err)
				}
			}
			return nil
		})
	}
	err := reading.Wait()
	stored := storing.Wait()
	return cmp.Or(stored, err, w.damaged)
}

// read fetches the descriptions of all tables of a group, and the content of the tables that the store lacks.
func (w *writer) read(ctx context.Context, request *nodev1.ReadTableRequest, take func(*nodev1.ReadTableResponse)) error {
	for len(request.GetSpans()) > 0 {
		var answer *nodev1.ReadTableResponse
		if err := retry.Transient(ctx, pinTimeout, func() (err error) {
			answer, err = call(ctx, w.Reach, readTimeout, Node.ReadTable, request)
			return err
		}); err != nil || answer.GetTable() == nil {
			return err
		}
		w.mu.Lock()
		_, known := w.stored[answer.GetTable().GetName()]
		w.mu.Unlock()
		request.Content = !known && !request.Content
		if !request.Content {
			take(answer)
			request.Number++
		}
	}
	return nil
}

// store writes a table if the response includes its content, and always reads the table back. If the table is damaged, the next
// attempt rewrites it, which also repairs older backups that share it.
func (w *writer) store(ctx context.Context, b Backup, answer *nodev1.ReadTableResponse) error {
	t, content := answer.GetTable(), answer.GetContent()
	if len(content) > 0 {
		if err := b.Store.Bucket.Put(ctx, tablesOf(b.Cluster())+t.GetName(), content); err != nil {
			return markFull(fmt.Errorf("write to %s: %w", b.Store.Place, err))
		}
	}
	_, err := b.read(ctx, t)
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case errors.Is(err, errDamaged):
		delete(w.stored, t.GetName())
		w.damaged = fmt.Errorf("%w: %w", errRetryable, err)
	case err != nil:
		return fmt.Errorf("read back from %s: %w", b.Store.Place, err)
	case len(content) > 0:
		w.stored[t.GetName()], w.written = objects.Entry{Size: int64(len(content))}, w.written+uint64(len(content))
	}
	w.blocks += t.GetBlocks()
	w.Progress("saving", w.blocks, w.all)
	return nil
}
