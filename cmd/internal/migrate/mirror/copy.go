package mirror

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

const (
	// lookupBlocks is the maximum number of blocks that one call looks up, adds or removes.
	lookupBlocks = 200
	// importBytes limits the metadata in one call that adds blocks. A larger block is sent alone.
	importBytes = 4 << 20
	// parallelLookups is how many lists of blocks are copied concurrently. A router accepts four concurrent imports.
	parallelLookups = 4
	// parallelAdds is how many blocks of one list are added to Pyroscope's metastore at a time.
	parallelAdds = 8
	// rejectionsNoted limits how many blocks that the target rejects are reported to the operator.
	rejectionsNoted = 20
)

// suspects holds the ids of blocks that may be in only one of the two metastores, or may differ between them.
type suspects map[place][]string

// round compares a set of suspects in both metastores, and fixes the differences. It works on several lists of blocks concurrently.
type round struct {
	*Mirror
	// thorough also compares the metadata of blocks that both sides have.
	thorough bool

	mu sync.Mutex
	// gone holds the blocks that only the target has. results holds the source's compacted blocks, which may have replaced them.
	results results
	gone    []*metastorev1.BlockMeta
	// unsaved holds the segments that may not be copied yet, because their ids must first be stored in the state object.
	unsaved suspects
	orphans []*orphan
}

// reconcile looks the given blocks up in both metastores, and makes the target agree with the source. It leaves r.unsaved and
// r.orphans to the caller.
func (r *round) reconcile(ctx context.Context, all suspects) error {
	if len(all) == 0 {
		return nil
	}
	if err := r.copying.Acquire(ctx, 1); err != nil {
		return err
	}
	defer r.copying.Release(1)
	if err := inLists(ctx, all, r.reconcileList); err != nil {
		return err
	}
	compacted, err := judgeAll(ctx, r.gone, func(ctx context.Context, block *metastorev1.BlockMeta) (bool, error) {
		return r.compacted(ctx, block, r.results, r.proofFor(block))
	})
	if err != nil {
		return err
	}
	replaced := suspects{}
	for i, block := range r.gone {
		if at := placeOf(block); compacted[i] {
			replaced[at] = append(replaced[at], block.GetId())
		} else {
			r.orphans = append(r.orphans, r.newOrphan(at, block))
		}
	}
	return r.forget(ctx, replaced, true)
}

// inLists calls a function concurrently for lists of at most lookupBlocks blocks.
func inLists(ctx context.Context, all suspects, handle func(context.Context, place, []string) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelLookups)
	for at, ids := range all {
		slices.Sort(ids)
		for some := range slices.Chunk(slices.Compact(ids), lookupBlocks) {
			group.Go(func() error { return handle(ctx, at, some) })
		}
	}
	return group.Wait()
}

// lookUpBoth looks blocks up in the target, and then in the source. If the two differ in a way that a deleted tenant or service
// could explain, it refreshes the list of deletions.
func (m *Mirror) lookUpBoth(ctx context.Context, at place, ids []string) (inSource, inTarget blocks, err error) {
	if inTarget, err = m.target.lookUp(ctx, at, ids); err != nil {
		return nil, nil, err
	}
	if inSource, err = m.source.lookUp(ctx, at, ids); err != nil {
		return nil, nil, err
	}
	for id, copied := range inTarget {
		original := inSource[id]
		if original != nil && !m.deleted.agree(original, copied) || original == nil && !m.toSkerry() && at.tenant != "" && !m.deleted.cover(at.tenant, id) {
			return inSource, inTarget, m.refreshDeletions(ctx)
		}
	}
	return inSource, inTarget, nil
}

func (r *round) reconcileList(ctx context.Context, at place, ids []string) error {
	inSource, inTarget, err := r.lookUpBoth(ctx, at, ids)
	if err != nil {
		return err
	}
	var missing, corrected []*metastorev1.BlockMeta
	for _, id := range ids {
		original, copied := inSource[id], inTarget[id]
		var block *metastorev1.BlockMeta
		if original != nil {
			r.locked(func() { r.results.add(original) })
		}
		switch {
		case original == nil && copied == nil:
			r.state.drop(id)
		case r.deleted.cover(at.tenant, id) && (r.toSkerry() && copied == nil || !r.toSkerry() && original == nil):
			// Only Pyroscope's metastore has this block of a deleted tenant. It cannot remove the block, and Skerry refuses it.
		case original != nil && r.toSkerry() && at.tenant == "" && !r.state.remember(id):
			r.locked(func() { r.unsaved[at] = append(r.unsaved[at], id) })
		case copied == nil:
			if block, err = r.trusted(ctx, at, original); err == nil {
				missing = append(missing, block)
			}
		case original != nil && r.thorough:
			if block, err = r.correction(ctx, at, original, copied); block != nil {
				corrected = append(corrected, block)
			}
		case original != nil:
		case r.toSkerry():
			r.locked(func() { r.gone = append(r.gone, copied) })
		case at.tenant == "":
			// A client has added this segment to Pyroscope's metastore.
		default:
			err = fatalf("Pyroscope's metastore at %s has the compacted block %s, which Skerry lacks: "+
				"either compaction-workers are connected to that metastore, or it holds unrelated data; "+
				"check the address; if it is right, stop the workers, empty that metastore, and before you start the mirror "+
				"again, run: skerry dlq take-over", r.target, id)
		}
		if err != nil {
			return err
		}
	}
	// Record that the source has received new blocks. Do so before adding them to the target, because that call may take effect even
	// if it returns an error.
	r.noteActivity(missing)
	if err := r.add(ctx, at, missing, &r.totals.Added); err != nil {
		return err
	}
	return r.correct(ctx, at, corrected)
}

func (r *round) locked(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
}

func idsOf(all []*metastorev1.BlockMeta) []string {
	ids := make([]string, len(all))
	for i, block := range all {
		ids[i] = block.GetId()
	}
	return ids
}

// correct replaces the metadata of blocks in Skerry. If it is interrupted after the removal, the next pass adds the blocks again.
func (m *Mirror) correct(ctx context.Context, at place, all []*metastorev1.BlockMeta) error {
	if len(all) == 0 {
		return nil
	}
	if _, err := m.forgetList(ctx, &raftlogv1.RemoveBlocks{Tenant: at.tenant, Shard: at.shard, Blocks: idsOf(all)}); err != nil {
		return err
	}
	return m.add(ctx, at, all, &m.totals.Corrected)
}

// add adds blocks of one tenant and shard to the target, and reads them back. It counts the accepted ones in a field of m.totals.
func (m *Mirror) add(ctx context.Context, at place, all []*metastorev1.BlockMeta, count *uint64) error {
	if len(all) == 0 {
		return nil
	}
	if err := m.checkSides(ctx); err != nil {
		return err
	}
	send := m.addToStock
	if m.toSkerry() {
		send = m.addToSkerry
	}
	if _, err := send(ctx, all); err != nil {
		return err
	}
	stored, err := m.target.lookUp(ctx, at, idsOf(all))
	kept := func(block *metastorev1.BlockMeta) bool {
		return stored[block.GetId()] != nil && m.deleted.agree(block, stored[block.GetId()])
	}
	if err == nil && slices.ContainsFunc(all, func(block *metastorev1.BlockMeta) bool { return !kept(block) }) {
		err = m.refreshDeletions(ctx)
	}
	if err != nil {
		return err
	}
	for _, block := range all {
		switch {
		case kept(block):
			m.state.offerWitness(block)
			m.count(count, 1)
		case m.deleted.cover(at.tenant, block.GetId()):
		case stored[block.GetId()] != nil:
			m.reject(at, block, "it reads back with different metadata")
		default:
			m.reject(at, block, whyRejected(block))
		}
	}
	return nil
}

// count adds n to the given field of m.totals, and returns the new value.
func (m *Mirror) count(total *uint64, n int) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	*total += uint64(n)
	return *total
}

// reject records that the target lacks a block, or has it with wrong metadata. The verification then fails.
func (m *Mirror) reject(at place, block *metastorev1.BlockMeta, reason string) {
	if m.count(&m.totals.Rejected, 1) <= rejectionsNoted {
		m.notef("%s did not accept block %s of tenant %q, shard %d: %s", m.target, block.GetId(), at.tenant, at.shard, reason)
	}
}

func (m *Mirror) noteActivity(copied []*metastorev1.BlockMeta) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	for _, block := range copied {
		if block.GetCompactionLevel() == 0 {
			m.lastSegment = now
		} else {
			m.lastResult = now
		}
	}
}

func whyRejected(block *metastorev1.BlockMeta) string {
	for _, check := range []func(*metastorev1.BlockMeta) error{metastorev1.ValidateBlock, metastorev1.CheckLimits} {
		if err := check(block); err != nil {
			return err.Error()
		}
	}
	return "the target has already compacted, expired or deleted that block"
}

// addToSkerry returns the number of blocks that Skerry has added, without those that it knew, ignored or refused.
func (m *Mirror) addToSkerry(ctx context.Context, all []*metastorev1.BlockMeta) (added int, err error) {
	request, size := &adminv1.ImportBlocksRequest{}, 0
	for i, block := range all {
		encoded, err := block.MarshalVT()
		if err != nil {
			return added, err
		}
		request.Blocks = append(request.Blocks, encoded)
		size += len(encoded)
		if i+1 < len(all) && size+all[i+1].SizeVT() <= importBytes {
			continue
		}
		response, err := m.target.admin.ImportBlocks(ctx, request)
		if err != nil {
			return added, err
		}
		added += int(response.GetAdded())
		request, size = &adminv1.ImportBlocksRequest{}, 0
	}
	return added, nil
}

// addToStock is like addToSkerry, but counts nothing, because Pyroscope's metastore does not report what it has added.
func (m *Mirror) addToStock(ctx context.Context, all []*metastorev1.BlockMeta) (int, error) {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelAdds)
	for _, block := range all {
		group.Go(func() error {
			_, err := m.target.index.AddBlock(ctx, &metastorev1.AddBlockRequest{Block: block})
			if status.Code(err) == codes.InvalidArgument {
				return nil // the rejection is reported later, when the block is not found in the target
			}
			return err
		})
	}
	return 0, group.Wait()
}

// forget removes blocks from Skerry's index because the source no longer has them. Their objects stay. Set replaced if compaction
// has replaced the blocks. Skerry then also ignores them if they are added again, for example from a dead letter.
func (m *Mirror) forget(ctx context.Context, all suspects, replaced bool) error {
	return inLists(ctx, all, func(ctx context.Context, at place, ids []string) error {
		removed, err := m.forgetList(ctx, &raftlogv1.RemoveBlocks{Tenant: at.tenant, Shard: at.shard, Blocks: ids, Replaced: replaced})
		if err == nil {
			m.state.drop(ids...)
			m.count(&m.totals.Forgotten, removed)
		}
		return err
	})
}

func (m *Mirror) forgetList(ctx context.Context, list *raftlogv1.RemoveBlocks) (removed int, err error) {
	if err := m.checkSides(ctx); err != nil {
		return 0, err
	}
	response, err := m.target.admin.ForgetBlocks(ctx, &adminv1.RemoveBlocksRequest{Blocks: list})
	if busy := response.GetOutcome().GetBusy(); len(busy) > 0 {
		return 0, fatalf("Skerry is compacting block %s, although its compaction should be suspended; see: skerry doctor", busy[0])
	}
	return len(response.GetOutcome().GetRemoved()), err
}
