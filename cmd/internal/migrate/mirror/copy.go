package mirror

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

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
	// rejectionsNoted limits the messages about blocks that the target rejects.
	rejectionsNoted = 20
)

// suspects holds the ids of blocks that may be in only one of the two metastores, or may differ between them.
type suspects map[place][]string

// reconcile looks the given blocks up in both metastores, and makes the target agree with the source. The last parameter lists ids
// of segments that the source is known to have. reconcile first saves these ids in the mirror's state object, which takes one write
// instead of one write per shard.
func (m *Mirror) reconcile(ctx context.Context, all suspects, segments []string) error {
	if len(all) == 0 {
		return nil
	}
	m.copying.Lock()
	defer m.copying.Unlock()
	if err := m.remember(ctx, segments); err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelLookups)
	for at, ids := range all {
		slices.Sort(ids)
		for some := range slices.Chunk(slices.Compact(ids), lookupBlocks) {
			group.Go(func() error { return m.reconcileList(ctx, at, some) })
		}
	}
	return group.Wait()
}

func (m *Mirror) remember(ctx context.Context, segments []string) error {
	if !m.toSkerry() {
		return nil
	}
	return m.state.remember(ctx, segments)
}

func (m *Mirror) reconcileList(ctx context.Context, at place, ids []string) error {
	inTarget, err := m.target.lookUp(ctx, at, ids)
	if err != nil {
		return err
	}
	inSource, err := m.source.lookUp(ctx, at, ids)
	if err != nil {
		return err
	}
	var missing []*metastorev1.BlockMeta
	var segments, gone []string
	for _, id := range ids {
		original, copied := inSource[id], inTarget[id]
		switch {
		case original != nil:
			if copied == nil {
				missing = append(missing, original)
			}
			if original.GetCompactionLevel() == 0 {
				segments = append(segments, id)
			}
		case copied == nil:
			m.state.drop(id)
		case copied.GetCompactionLevel() == 0 && !m.state.remembers(id):
			// A client has added this segment to the target.
		case m.toSkerry():
			gone = append(gone, id)
		default:
			return fatalf("Pyroscope's metastore at %s has the compacted block %s, which Skerry lacks: "+
				"either compaction-workers are connected to that metastore, or it holds unrelated data; "+
				"stop the workers, empty that metastore, and before you start the mirror again, run: skerry dlq take-over", m.target, id)
		}
	}
	if err := m.remember(ctx, segments); err != nil {
		return err
	}
	if err := m.add(ctx, at, missing); err != nil {
		return err
	}
	return m.forget(ctx, at, gone)
}

// add adds blocks of one tenant and shard to the target, and reads them back.
func (m *Mirror) add(ctx context.Context, at place, all []*metastorev1.BlockMeta) error {
	if len(all) == 0 {
		return nil
	}
	// Record that the source has received new blocks. Do so before adding them to the target, because that call may take effect even
	// if it returns an error.
	m.noteActivity(all)
	send := m.addToStock
	if m.toSkerry() {
		send = m.addToSkerry
	}
	if err := send(ctx, all); err != nil {
		return err
	}
	ids := make([]string, len(all))
	for i, block := range all {
		ids[i] = block.GetId()
	}
	stored, err := m.target.lookUp(ctx, at, ids)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, block := range all {
		copied := stored[block.GetId()]
		if copied != nil && sameBlock(block, copied) {
			m.totals.Added++
			continue
		}
		if copied != nil {
			return fatalf("block %s of tenant %q, shard %d, was added to %s, but reads back with different metadata",
				block.GetId(), at.tenant, at.shard, m.target)
		}
		m.totals.Rejected++
		if m.totals.Rejected <= rejectionsNoted {
			m.notef("%s did not accept block %s of tenant %q, shard %d: %s", m.target, block.GetId(), at.tenant, at.shard, whyRejected(block))
		}
	}
	return nil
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

// sameBlock reports whether two blocks have the same metadata. Their string tables may be in different orders.
func sameBlock(a, b *metastorev1.BlockMeta) bool {
	return proto.Equal(a, b) || proto.Equal(canonical(a), canonical(b))
}

// canonical returns a copy whose string table has only the strings in use, in the order of their first use.
func canonical(block *metastorev1.BlockMeta) *metastorev1.BlockMeta {
	out := proto.CloneOf(block)
	out.StringTable = []string{""}
	refs := map[string]int32{"": 0}
	renumber := func(ref *int32) {
		text := block.StringAt(*ref)
		if _, known := refs[text]; !known {
			refs[text] = int32(len(out.StringTable))
			out.StringTable = append(out.StringTable, text)
		}
		*ref = refs[text]
	}
	renumber(&out.Tenant)
	renumber(&out.CreatedBy)
	for _, dataset := range out.Datasets {
		renumber(&dataset.Tenant)
		renumber(&dataset.Name)
		// Each label set is a count of name-value pairs, followed by the string table indexes of those names and values.
		left := 0
		for i, value := range dataset.Labels {
			if left <= 0 {
				left = 2 * int(value)
				continue
			}
			renumber(&dataset.Labels[i])
			left--
		}
	}
	return out
}

func (m *Mirror) addToSkerry(ctx context.Context, all []*metastorev1.BlockMeta) error {
	request, size := &adminv1.ImportBlocksRequest{}, 0
	for i, block := range all {
		encoded, err := block.MarshalVT()
		if err != nil {
			return err
		}
		request.Blocks = append(request.Blocks, encoded)
		size += len(encoded)
		if i+1 < len(all) && size+all[i+1].SizeVT() <= importBytes {
			continue
		}
		if _, err := m.target.admin.ImportBlocks(ctx, request); err != nil {
			return err
		}
		request, size = &adminv1.ImportBlocksRequest{}, 0
	}
	return nil
}

func (m *Mirror) addToStock(ctx context.Context, all []*metastorev1.BlockMeta) error {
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
	return group.Wait()
}

// forget removes blocks that the source no longer has from Skerry's index. Their objects stay.
func (m *Mirror) forget(ctx context.Context, at place, ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	if err := m.checkStock(ctx); err != nil {
		return err
	}
	response, err := m.target.admin.ForgetBlocks(ctx, &adminv1.RemoveBlocksRequest{
		Blocks: &raftlogv1.RemoveBlocks{Tenant: at.tenant, Shard: at.shard, Blocks: ids},
	})
	if err != nil {
		return err
	}
	if busy := response.GetOutcome().GetBusy(); len(busy) > 0 {
		return fatalf("Skerry is compacting block %s, although its compaction should be suspended; see: skerry doctor", busy[0])
	}
	m.state.drop(ids...)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.totals.Forgotten += uint64(len(response.GetOutcome().GetRemoved()))
	return nil
}
