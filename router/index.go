package router

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
	"github.com/skerrydb/skerry/router/internal/merge"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
	"github.com/skerrydb/skerry/router/internal/receive"
)

// RestoreHeader, set to "1", marks an AddBlock call that restores a block from its object in the bucket. A new cluster takes over
// its bucket at the first AddBlock call from a live writer. Restores, like imports, do not trigger that takeover.
const RestoreHeader = receive.RestoreHeader

// IgnoredTrailer is the gRPC trailer in which AddBlock says why the index does not list the block. The call succeeds all
// the same, because a writer can do nothing about it.
const IgnoredTrailer = "skerry-ignored"

type indexService struct {
	metastorev1.UnimplementedIndexServiceServer
	router *Router
}

// AddBlock returns once the block is durable and visible. After any error but INVALID_ARGUMENT the block may or may not have been
// added. Retrying is safe.
func (s *indexService) AddBlock(ctx context.Context, request *metastorev1.AddBlockRequest) (*metastorev1.AddBlockResponse, error) {
	block := request.GetBlock()
	if err := metastorev1.ValidateBlock(block); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	if err := metastorev1.CheckLimits(block); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	encoded := receive.Block(ctx)
	if encoded == nil {
		var err error
		if encoded, err = block.MarshalVT(); err != nil {
			return nil, status.Errorf(codes.Internal, "encode block %s: %v", block.GetId(), err)
		}
	}
	outcome, err := s.router.addBlock(ctx, block, encoded, !receive.HeaderSet(ctx, RestoreHeader), s.router.options.AddBlockBudget)
	if err != nil {
		return nil, err
	}
	if reason := outcome.GetIgnored(); reason != "" {
		// SetTrailer fails only outside a gRPC call, where trailers are not read.
		_ = grpc.SetTrailer(ctx, metadata.Pairs(IgnoredTrailer, reason))
	}
	return &metastorev1.AddBlockResponse{}, nil
}

// addBlock adds an already validated block, and returns the response of its group. The parameter budget is the timeout of the call. If
// fromClient is true and the cluster has not taken over its bucket yet, the call also triggers that takeover: the cluster becomes
// responsible for the dead letters and placement rules in the bucket.
func (r *Router) addBlock(ctx context.Context, block *metastorev1.BlockMeta, encoded []byte, fromClient bool, budget time.Duration,
) (outcome *nodev1.AddBlockResponse, err error) {
	// All attempts share one request id, so that the group recognizes the retry of an attempt whose response was lost.
	requestID := binary.LittleEndian.AppendUint64(make([]byte, 0, 16), rand.Uint64())
	requestID = binary.LittleEndian.AppendUint64(requestID, rand.Uint64())
	spans := []fanout.Span{fanout.PointSpan(block.TenantName(), block.GetShard())}
	err = r.fanout.Run(ctx, fanout.AddBlockCall, budget, spans,
		func(ctx context.Context, node nodev1.NodeServiceClient, p fanout.Part) (fanout.Take, error) {
			answer, err := nodeclient.AddChecked(ctx, node, &nodev1.AddBlockRequest{
				GroupId: p.Group, Range: p.Refs[0], RequestId: requestID, Block: encoded, FromClient: fromClient,
			}, block)
			return func() error {
				outcome = answer
				return nil
			}, err
		})
	return outcome, err
}

// GetBlockMetadata returns the blocks in the order of the ids, and omits unknown ids. It also finds a tenant's compacted blocks that are still in their
// stream's outbox, where they wait to be transferred to the tenant's group.
func (s *indexService) GetBlockMetadata(ctx context.Context, request *metastorev1.GetBlockMetadataRequest) (*metastorev1.GetBlockMetadataResponse, error) {
	list, response := request.GetBlocks(), &metastorev1.GetBlockMetadataResponse{}
	if err := s.validate(list); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	if len(list.GetBlocks()) == 0 {
		return response, nil
	}
	err := s.router.build(ctx, fanout.GetBlocksCall, list.GetTenant(), s.router.options.GetBlocksBudget,
		func(ctx context.Context, call fanout.Call, timeout time.Duration) error {
			found, err := s.router.findBlocks(ctx, call, timeout, list)
			if err == nil {
				merge.Attach(ctx, response, found)
			}
			return err
		})
	if err != nil {
		return nil, err
	}
	return response, nil
}

// findBlocks looks up the blocks of a list, and returns them encoded. The context named whole lasts for the client's entire request.
func (r *Router) findBlocks(
	whole context.Context, call fanout.Call, timeout time.Duration, list *metastorev1.BlockList,
) ([][]byte, error) {
	size := merge.NewSize(r.options.MaxAnswerBytes)
	found := merge.NewByID(list, size)
	err := r.fanout.Rounds(whole, call, timeout, found.First(), nil, found.Next,
		func(ctx context.Context, node nodev1.NodeServiceClient, p fanout.Part) (fanout.Take, error) {
			limit := size.Limit(ctx, node)
			answer, err := node.GetBlocks(ctx, &nodev1.GetBlocksRequest{
				GroupId: p.Group, Range: p.Refs[0], Tenant: list.GetTenant(), Shard: list.GetShard(),
				Ids: found.Missing(), MaxBytes: limit.Bytes,
			})
			return func() error {
				if err := merge.TakeIn(whole, node, p.Received(answer.SizeVT())); err != nil {
					return err
				}
				return found.Add(answer.GetBlocks())
			}, limit.Explain(err)
		})
	if err != nil {
		return nil, err
	}
	return found.Answer(), nil
}

func (s *indexService) validate(list *metastorev1.BlockList) error {
	if !utf8.ValidString(list.GetTenant()) {
		return errors.New("tenant is not UTF-8")
	}
	if ids := len(list.GetBlocks()); ids > s.router.options.MaxIDs {
		return fmt.Errorf("the request has %d block ids, at most %d are allowed", ids, s.router.options.MaxIDs)
	}
	for _, id := range list.GetBlocks() {
		if _, err := metastorev1.ParseID(id); err != nil {
			return err
		}
	}
	return nil
}
