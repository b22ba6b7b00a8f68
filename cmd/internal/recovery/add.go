package recovery

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/router"
)

// These limits of one import request are low enough for the routers of every release. A larger block is sent alone.
const importBlocksMax, importBytesMax = 1000, 4 << 20

// Add implements rebuild.Index. It imports the blocks through the admin API, which needs the role operate. It falls back on
// AddBlock, because Pyroscope's own metastore has no admin API, and a caller may have only the role write.
func (i *Index) Add(ctx context.Context, blocks []*metastorev1.BlockMeta) (rebuild.Refusals, error) {
	refusals := rebuild.Refusals{}
	for len(blocks) > 0 && i.importRefused == nil {
		sent, err := i.importFirst(ctx, blocks, refusals)
		switch {
		case noOperatorAccess(err):
			i.importRefused = err
		case err != nil:
			return nil, err
		default:
			blocks = blocks[sent:]
		}
	}
	err := i.addAsWriter(ctx, blocks, refusals)
	if noOperatorAccess(err) {
		err = fmt.Errorf("adding blocks needs the role operate: %w", i.importRefused)
	}
	return refusals, err
}

// importFirst imports as many of the blocks as fit into one request, and returns their number.
func (i *Index) importFirst(ctx context.Context, blocks []*metastorev1.BlockMeta, refusals rebuild.Refusals) (int, error) {
	request, size := &adminv1.ImportBlocksRequest{}, 0
	for n, block := range blocks {
		size += block.SizeVT()
		if n == importBlocksMax || n > 0 && size > importBytesMax {
			break
		}
		encoded, err := block.MarshalVT()
		if err != nil {
			return 0, err
		}
		request.Blocks = append(request.Blocks, encoded)
	}
	response, err := ask(ctx, i.operator.Client, i.operator.Admin.ImportBlocks, request)
	if reason, invalid := invalidArgument(err); invalid {
		// The router has rejected the whole request, because one block is too costly to decode. Send the blocks one by one to find it.
		if len(request.Blocks) > 1 {
			return i.importFirst(ctx, blocks[:1], refusals)
		}
		refusals[blocks[0]] = reason
		return 1, nil
	}
	for _, refused := range response.GetRefused() {
		if int(refused.GetIndex()) >= len(request.Blocks) {
			return 0, fmt.Errorf("the cluster refused block %d of a request with %d blocks", refused.GetIndex(), len(request.Blocks))
		}
		refusals[blocks[refused.GetIndex()]] = refused.GetError()
	}
	return len(request.Blocks), err
}

// addAsWriter calls AddBlock for all blocks concurrently. It sets a header, so that the cluster does not count the calls as live writer traffic.
func (i *Index) addAsWriter(ctx context.Context, blocks []*metastorev1.BlockMeta, refusals rebuild.Refusals) error {
	calls, ctx := errgroup.WithContext(metadata.AppendToOutgoingContext(ctx, router.RestoreHeader, "1"))
	reasons := make([]string, len(blocks))
	for n, block := range blocks {
		calls.Go(func() error {
			_, err := ask(ctx, i.client, i.index.AddBlock, &metastorev1.AddBlockRequest{Block: block})
			if reason, invalid := invalidArgument(err); invalid {
				reasons[n], err = reason, nil
			}
			return err
		})
	}
	err := calls.Wait()
	for n, reason := range reasons {
		if reason != "" {
			refusals[blocks[n]] = reason
		}
	}
	return err
}

func invalidArgument(err error) (reason string, is bool) {
	if failed, ok := errors.AsType[*operation.Error](err); ok && failed.Status.Code() == codes.InvalidArgument {
		return failed.Short(), true
	}
	return "", false
}
