package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/proto/raftnode"
)

// This file checks that the two addresses lead to the metastores with which the mirror has started.

// identify finds out which side is Skerry, and returns the id of that cluster.
func (m *Mirror) identify(ctx context.Context) (string, error) {
	var cluster *clusterv1.Cluster
	var failures []error
	for _, side := range []*Side{m.source, m.target} {
		response, err := side.admin.ClusterState(ctx, &adminv1.ClusterStateRequest{})
		switch {
		case err == nil && cluster != nil:
			return "", errors.New("-from and -to are both Skerry: one of them must be Pyroscope's own metastore; to copy a Skerry cluster, restore its backup")
		case err == nil:
			m.skerry, cluster = side, response.GetState().GetMap().GetCluster()
		case status.Code(err) != codes.Unimplemented:
			failures = append(failures, err)
			fallthrough
		default:
			m.stock = side
		}
	}
	switch {
	case cluster == nil && len(failures) > 0:
		return "", fmt.Errorf("neither side answers as Skerry: %w", errors.Join(failures...))
	case cluster == nil:
		return "", errors.New("neither -from nor -to is Skerry: one of them must be a Skerry router or node")
	case !cluster.Supports(clusterv1.FeatureForgetBlocks):
		return "", errors.New("the Skerry cluster has an old data format: run skerry upgrade finalize")
	case cluster.GetRestoration().Open():
		return "", errRestored
	}
	return cluster.GetClusterId(), nil
}

// identityMaxAge is how long the result of checkSides is cached while all calls reach a replica. No metastore is replaced that fast.
const identityMaxAge = time.Second

// identityCheck is a successful run of checkSides.
type identityCheck struct {
	started       time.Time
	interruptions uint64
}

// checkSides returns a fatal error if the source or the target is not the same metastore as before. Call it before each change to the target.
func (m *Mirror) checkSides(ctx context.Context) error {
	now := &identityCheck{time.Now(), m.source.interruptions.Load() + m.target.interruptions.Load()}
	if last := m.identified.Load(); last != nil && last.interruptions == now.interruptions && now.started.Sub(last.started) < identityMaxAge {
		return nil
	}
	if err := m.checkSkerry(ctx); err != nil {
		return err
	}
	if err := m.checkStock(ctx); err != nil {
		return err
	}
	m.identified.Store(now)
	return nil
}

func (m *Mirror) checkSkerry(ctx context.Context) error {
	response, err := m.skerry.admin.ClusterState(ctx, &adminv1.ClusterStateRequest{})
	switch cluster, want := response.GetState().GetMap().GetCluster(), m.state.get().Cluster; {
	case err != nil:
		return err
	case cluster.GetClusterId() != want:
		return fatalf("Skerry at %s is now cluster %s, but this mirror has started with cluster %s, and changes nothing in another one; "+
			"if that cluster is permanently stopped, delete %s and start a new mirror", m.skerry, cluster.GetClusterId(), want, ownerName)
	case cluster.GetRestoration().Open():
		return fatalError{errRestored}
	}
	return nil
}

var errRestored = errors.New("the Skerry cluster was restored and has not been reconciled with the bucket: run skerry rebuild")

// lostDataf returns the fatal error that says that Pyroscope's metastore has lost its data or is a different one.
func (m *Mirror) lostDataf(format string, args ...any) error {
	return fatalf("the metastore at %s has lost its data or is a different metastore: %s; no block was removed from Skerry; "+
		"see \"If something goes wrong\" in docs/switching.md", m.stock, fmt.Sprintf(format, args...))
}

// checkStock returns a fatal error if the Raft index of Pyroscope's metastore has decreased. Such a metastore has lost its
// volumes or is a different one.
func (m *Mirror) checkStock(ctx context.Context) error {
	before := m.state.get().CommitIndex
	response, err := m.stock.raft.ReadIndex(ctx, &raftnode.ReadIndexRequest{})
	if err != nil {
		return fmt.Errorf("%w; is Pyroscope's metastore running, and is its leader among the addresses in -from or -to?", err)
	}
	if response.GetCommitIndex() < before {
		return m.lostDataf("its Raft index is %d, but was %d before", response.GetCommitIndex(), before)
	}
	m.state.set(func(r *stateRecord) { r.CommitIndex = max(r.CommitIndex, response.GetCommitIndex()) })
	return nil
}

// witness is a compacted block that both sides have had, and by which the mirror recognises Pyroscope's metastore. That metastore
// has no id, and the Raft index of an emptied one soon passes the old index. But an emptied one never has the old blocks.
type witness struct {
	Tenant string `json:"tenant"`
	Shard  uint32 `json:"shard"`
	Level  uint32 `json:"level"`
	ID     string `json:"id"`
}

// checkWitnesses returns a fatal error if Pyroscope's metastore has none of the witnesses and no compaction result of one, unless
// they have all expired or lost their objects.
func (m *Mirror) checkWitnesses(ctx context.Context) error {
	if m.options.DropUnexplained > 0 {
		return nil // The operator has said that blocks may be missing.
	}
	var lacking []*orphan
	for _, w := range m.state.get().Witnesses {
		at := place{w.Tenant, w.Shard}
		inStock, err := m.stock.lookUp(ctx, at, []string{w.ID})
		if err != nil || len(inStock) > 0 {
			return err
		}
		inSkerry, err := m.skerry.lookUp(ctx, at, []string{w.ID})
		if err != nil {
			return err
		}
		if block := inSkerry[w.ID]; block != nil {
			if found, err := m.findSuccessor(ctx, block); found || err != nil {
				return err
			}
			lacking = append(lacking, m.newOrphan(at, block))
		}
	}
	for _, o := range lacking {
		periods, err := m.retention(ctx)
		if err != nil {
			return err
		}
		if explained, err := m.explained(ctx, o, periods); err != nil {
			return err
		} else if !explained {
			return m.lostDataf("it has none of the blocks by which the mirror recognises it, such as %s", o)
		}
	}
	return nil
}

// findSuccessor reports whether Pyroscope's metastore lists a successor of a compacted block.
func (m *Mirror) findSuccessor(ctx context.Context, block *metastorev1.BlockMeta) (bool, error) {
	// A successor spans the block's whole time range, so the end of that range is enough. Pyroscope finds blocks by the time in their
	// ids too, which is far from the data's time if the data arrived late.
	id, _ := metastorev1.ParseID(block.GetId()) // Skerry lists only valid ids.
	listed, err := m.stock.query(ctx, &metastorev1.QueryMetadataRequest{
		TenantId: []string{block.TenantName()}, StartTime: block.GetMaxTime(), EndTime: max(block.GetMaxTime(), int64(id.Time())), Query: "{}",
	})
	if err != nil {
		return false, err
	}
	return m.compacted(ctx, block, resultsAmong(listed), byProfilesIfReadable)
}
