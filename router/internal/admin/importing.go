package admin

import (
	"context"
	"fmt"
	"sync"
	"unicode/utf8"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

// These constants limit the size of an import request, and the number of concurrent requests. All blocks of a request are queued in
// their groups at once, so that many blocks share a Raft entry. That is several times as fast as single adds.
const (
	importBlocksMax     = 1000
	importBytesMax      = 32 << 20
	importTombstonesMax = 1000
	importsMax          = 4
)

// ImportBlocks adds each block as AddBlock does. Invalid blocks are listed in the response. Any other error fails the request, and
// some of the blocks may then have been added.
func (s *Service) ImportBlocks(ctx context.Context, request *adminv1.ImportBlocksRequest) (*adminv1.ImportBlocksResponse, error) {
	if n := len(request.GetBlocks()); n > importBlocksMax {
		return nil, status.Errorf(codes.InvalidArgument, "the request has %d blocks, at most %d are allowed", n, importBlocksMax)
	}
	if n := request.SizeVT(); n > importBytesMax && len(request.GetBlocks()) > 1 {
		return nil, status.Errorf(codes.InvalidArgument, "the blocks have %d bytes, at most %d are allowed in one request", n, importBytesMax)
	}
	select {
	case s.imports <- struct{}{}:
		defer func() { <-s.imports }()
	default:
		return nil, status.Errorf(codes.Unavailable, "%d imports are already in progress: try again", importsMax)
	}
	var mu sync.Mutex
	response := &adminv1.ImportBlocksResponse{}
	all, ctx := errgroup.WithContext(ctx)
	for i, encoded := range request.GetBlocks() {
		all.Go(func() error {
			var added bool
			err := s.fanout.Guard("ImportBlocks", func() (err error) {
				added, err = s.importBlock(ctx, encoded)
				return err
			})
			mu.Lock()
			defer mu.Unlock()
			switch {
			case status.Code(err) == codes.InvalidArgument:
				response.Refused = append(response.Refused, &adminv1.RefusedBlock{Index: uint32(i), Error: status.Convert(err).Message()})
			case err != nil:
				return err
			case added:
				response.Added++
			default:
				response.Known++
			}
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		return nil, err
	}
	return response, nil
}

func (s *Service) importBlock(ctx context.Context, encoded []byte) (bool, error) {
	block := &metastorev1.BlockMeta{}
	if err := block.UnmarshalVT(encoded); err != nil {
		return false, status.Errorf(codes.InvalidArgument, "cannot decode the block's metadata: %v", err)
	}
	if err := metastorev1.ValidateBlock(block); err != nil {
		return false, status.Error(codes.InvalidArgument, err.Error())
	}
	if err := metastorev1.CheckLimits(block); err != nil {
		return false, status.Error(codes.InvalidArgument, err.Error())
	}
	return s.addBlock(ctx, block, encoded)
}

// ImportTombstones sends each tombstone to the group that owns the tombstone's tenant and shard.
func (s *Service) ImportTombstones(ctx context.Context, request *adminv1.ImportTombstonesRequest) (*adminv1.ImportTombstonesResponse, error) {
	if n := len(request.GetTombstones()); n > importTombstonesMax {
		return nil, status.Errorf(codes.InvalidArgument, "the request has %d tombstones, at most %d are allowed", n, importTombstonesMax)
	}
	type owner struct {
		tenant string
		shard  uint32
	}
	positions, order := map[owner][]int{}, []owner{}
	for i, tombstone := range request.GetTombstones() {
		// A tombstone must name either blocks or a shard. One that names neither or both is still forwarded, and the group reports
		// it as invalid.
		of := owner{tombstone.GetBlocks().GetTenant(), tombstone.GetBlocks().GetShard()}
		if shard := tombstone.GetShard(); shard != nil {
			of = owner{shard.GetTenant(), shard.GetShard()}
		}
		if err := checkForeign(tombstone); err != nil {
			return nil, status.Errorf(codes.InvalidArgument, "tombstone %d: %v", i, err)
		}
		if positions[of] == nil {
			order = append(order, of)
		}
		positions[of] = append(positions[of], i)
	}
	response := &adminv1.ImportTombstonesResponse{Outcomes: make([]raftlogv1.ImportOutcome, len(request.GetTombstones()))}
	for _, of := range order {
		var those []*metastorev1.Tombstones
		for _, i := range positions[of] {
			those = append(those, request.GetTombstones()[i])
		}
		err := s.fanout.Run(ctx, fanout.ImportCall, s.options.LongBudget, []fanout.Span{fanout.PointSpan(of.tenant, of.shard)},
			func(ctx context.Context, node nodev1.NodeServiceClient, p fanout.Part) (fanout.Take, error) {
				answer, err := node.ImportTombstones(ctx, &nodev1.ImportTombstonesRequest{
					GroupId: p.Group, Range: p.Refs[0], Tombstones: those, Expired: request.GetExpired(),
				})
				return func() error {
					if len(answer.GetOutcomes()) != len(those) {
						return status.Errorf(codes.Internal, "the group returned %d outcomes for %d tombstones", len(answer.GetOutcomes()), len(those))
					}
					for n, i := range positions[of] {
						response.Outcomes[i] = answer.GetOutcomes()[n]
					}
					return nil
				}, err
			})
		if err != nil {
			return nil, err
		}
	}
	return response, nil
}

// checkForeign checks that all strings of an imported tombstone are valid UTF-8, as messages between nodes require.
func checkForeign(tombstone *metastorev1.Tombstones) error {
	blocks, shard := tombstone.GetBlocks(), tombstone.GetShard()
	for _, text := range append([]string{blocks.GetName(), blocks.GetTenant(), shard.GetName(), shard.GetTenant()}, blocks.GetBlocks()...) {
		if !utf8.ValidString(text) {
			return fmt.Errorf("%.64q is not UTF-8", text)
		}
	}
	return nil
}
