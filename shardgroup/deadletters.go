package shardgroup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/dlq"
	"github.com/skerrydb/skerry/shardgroup/internal/clock"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/owner"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/objects"
)

// deadLetters is what a node with an object store does about dead letters.
type deadLetters struct {
	folders dlq.Folders
	// Nil if they are not recovered.
	recovery *dlq.Recovery
	interval time.Duration
}

// RecoverDeadLetters lets the node recover what writers left in an object store,
// each interval, for the groups that it leads; with 0 it only shows operators what
// is there. From then on the node obeys the owner record of that store. It may be called
// once, at any time, and goes on until the node is closed.
func (n *Node) RecoverDeadLetters(bucket objects.Bucket, interval time.Duration) error {
	d := &deadLetters{folders: dlq.Folders{Bucket: bucket}, interval: interval}
	if interval > 0 {
		var err error
		// Log time, by which tombstones are forgotten, may be that much faster.
		delay := n.options.Compaction.Compaction.TombstoneDelay
		delay -= delay / clock.Slew
		d.recovery, err = dlq.New(bucket, deadLetterCluster{n}, dlq.Options{
			Interval: interval, TombstoneDelay: delay, Now: n.clock.Time,
		}, n.log.Named("dlq"), n.metrics.registerer)
		if err != nil {
			return err
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return fmt.Errorf("%w: the node is shutting down", fault.ErrNotReady)
	}
	if !n.letters.CompareAndSwap(nil, d) {
		return errors.New("dead letters are recovered already")
	}
	if !n.options.ObjectsUnset {
		n.bucketGuard.Store(owner.NewGuard(bucket, n.cluster, n.log.Named("owner")))
	}
	close(n.lettersKnown)
	n.background.Go(func() { n.useBucket(d) })
	return nil
}

// bucket returns Pyroscope's bucket, or nil if the node has none.
func (n *Node) bucket() objects.Bucket {
	d := n.letters.Load()
	if d == nil || n.options.ObjectsUnset {
		return nil
	}
	return d.folders.Bucket
}

// useBucket follows the bucket's owner record and recovers dead letters, until the node is closed.
func (n *Node) useBucket(d *deadLetters) {
	if guard := n.bucketGuard.Load(); guard != nil {
		// The first sweep would be skipped if the record had not been read yet.
		guard.Check(n.life)
		interval := owner.MaxInterval
		if d.interval > 0 {
			interval = min(interval, d.interval)
		}
		n.background.Go(func() { guard.Run(n.life, interval) })
	}
	if d.recovery != nil {
		d.recovery.Run(n.life)
	}
}

// recoverLetters recovers the dead letters of a group while this node leads it.
func (n *Node) recoverLetters(ctx context.Context, group uint64) {
	select {
	case <-ctx.Done():
		return
	case <-n.lettersKnown:
	}
	if d := n.letters.Load(); d.recovery != nil {
		d.recovery.Lead(ctx, group)
	}
}

// Bounds of one attempt to put a block in quarantine, and the pause before the next one.
const quarantineTimeout, quarantinePause = 30 * time.Second, 2 * time.Second

// quarantine records in the bucket that adding a block has stopped a replica, so that the block does not stop the group's
// successor too. It tries in the background until the node closes.
func (n *Node) quarantine(block *metastorev1.BlockMeta, reason error) {
	go func() { // it uses only the bucket, so Close need not wait for it
		select {
		case <-n.life.Done():
			return
		case <-n.lettersKnown:
		}
		log := n.log.With(zap.String("block", block.GetId()))
		for attempt := 0; n.life.Err() == nil; attempt++ {
			ctx, cancel := context.WithTimeout(n.life, quarantineTimeout)
			err := n.letters.Load().folders.Quarantine(ctx, block, reason.Error())
			cancel()
			if err == nil {
				log.Warn("the block is in quarantine, so dead letters and rebuilds leave it out; see: skerry dlq list -rejected")
				return
			}
			if attempt == 0 {
				log.Error("the block is not in quarantine yet: repair the bucket before you recover the group", zap.Error(err))
			}
			loops.Pause(n.life, quarantinePause)
		}
	}()
}

// deadLetterCluster is the node as the recovery sees it.
type deadLetterCluster struct{ node *Node }

var _ dlq.Sharer = deadLetterCluster{}

// TakenOver is dlq.Sharer's.
func (c deadLetterCluster) TakenOver() bool { return c.node.takenOver() }

func (c deadLetterCluster) Room() error { return c.node.disk.roomForBlocks() }

func (c deadLetterCluster) Owner(keyspace clusterv1.Keyspace, point uint64) (uint64, bool) {
	m := c.node.cluster.Map()
	if m == nil {
		return 0, false
	}
	return m.Lookup(keyspace, point).GetGroupId(), true
}

// Add proposes a block to its group through the replica on this node, or, where an
// entry lies in the folder of another tenant, asks nodes that have one.
func (c deadLetterCluster) Add(ctx context.Context, block *metastorev1.BlockMeta, encoded []byte) error {
	m := c.node.cluster.Map()
	if m == nil {
		return fmt.Errorf("%w: no map is known", dlq.ErrMoved)
	}
	keyspace, point := clusterv1.BlockPoint(block.TenantName(), block.GetShard())
	owner := m.Lookup(keyspace, point)
	request := &nodev1.AddBlockRequest{
		GroupId: owner.GetGroupId(), RequestId: raft.NewRequestID(), Block: encoded,
		Range: &clusterv1.RangeRef{Keyspace: keyspace, Lo: owner.GetLo(), Hi: owner.GetHi(), Epoch: owner.GetEpoch()},
	}
	if c.node.host.Replica(owner.GetGroupId()) == nil {
		return c.ask(ctx, m, request)
	}
	// No sample of adaptive placement: what it counts is what comes now.
	_, err := c.node.proposeBlock(ctx, request, nil)
	var refusal *statemachine.RouteRefusal
	switch {
	case errors.Is(err, fault.ErrBadRequest), errors.Is(err, metastorev1.ErrInvalidBlock):
		return fmt.Errorf("%w: %w", dlq.ErrInvalid, err)
	case errors.As(err, &refusal), errors.Is(err, fault.ErrNotReady), errors.Is(err, fault.ErrNotHere):
		return fmt.Errorf("%w: %w", dlq.ErrMoved, err)
	}
	return err
}

// ask adds a block at a group without a replica here.
func (c deadLetterCluster) ask(ctx context.Context, m *clusterv1.Map, request *nodev1.AddBlockRequest) error {
	err := fmt.Errorf("%w: no replica of group %d is known", fault.ErrNotReady, request.GetGroupId())
	for _, replica := range m.Group(request.GetGroupId()).Voters() {
		var client nodev1.NodeServiceClient
		if client, err = c.node.cluster.Peer(replica.GetNodeId()); err != nil {
			continue
		}
		_, err = client.AddBlock(ctx, request)
		switch {
		case err == nil || ctx.Err() != nil:
			return err
		case status.Code(err) == codes.InvalidArgument:
			return fmt.Errorf("%w: %w", dlq.ErrInvalid, err)
		}
	}
	return err
}
