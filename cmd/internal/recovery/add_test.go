package recovery

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/router"
)

// addTarget is a fake metastore that fails imports and adds with the given codes. It refuses the blocks "invalid" and "costly", the
// latter together with its whole request.
type addTarget struct {
	adminv1.AdminServiceClient
	metastorev1.IndexServiceClient
	imports, adds codes.Code

	mu    sync.Mutex
	added []string
}

func (a *addTarget) ImportBlocks(_ context.Context, request *adminv1.ImportBlocksRequest, _ ...grpc.CallOption) (*adminv1.ImportBlocksResponse, error) {
	if a.imports != codes.OK {
		return nil, status.Error(a.imports, "no import")
	}
	if len(request.Blocks) > 1000 || len(request.Blocks) > 1 && request.SizeVT() > 5<<20 {
		return nil, status.Error(codes.Internal, "the request is too large")
	}
	response, ids := &adminv1.ImportBlocksResponse{}, []string{}
	for n, encoded := range request.Blocks {
		block := &metastorev1.BlockMeta{}
		if block.UnmarshalVT(encoded) != nil || block.Id == "costly" {
			return nil, status.Error(codes.InvalidArgument, "costly")
		}
		if block.Id == "invalid" {
			response.Refused = append(response.Refused, &adminv1.RefusedBlock{Index: uint32(n), Error: "invalid"})
		} else {
			ids = append(ids, block.Id)
		}
	}
	a.added = append(a.added, ids...)
	return response, nil
}

func (a *addTarget) AddBlock(ctx context.Context, request *metastorev1.AddBlockRequest, _ ...grpc.CallOption) (*metastorev1.AddBlockResponse, error) {
	// An add without this header would make a new cluster take over a bucket that may still belong to another metastore.
	if headers, _ := metadata.FromOutgoingContext(ctx); !slices.Equal(headers.Get(router.RestoreHeader), []string{"1"}) {
		return nil, status.Error(codes.Internal, "the add looks like a client's")
	}
	id := request.GetBlock().GetId()
	switch {
	case a.adds != codes.OK:
		return nil, status.Error(a.adds, "no add")
	case id == "invalid" || id == "costly":
		return nil, status.Error(codes.InvalidArgument, id)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.added = append(a.added, id)
	return &metastorev1.AddBlockResponse{}, nil
}

func TestAddNeedsOneOfTwoRoles(t *testing.T) {
	blocks := []*metastorev1.BlockMeta{{Id: "first"}, {Id: "costly"}, {Id: "second"}, {Id: "invalid"}}
	for n := range 1023 {
		blocks = append(blocks, &metastorev1.BlockMeta{Id: fmt.Sprint(n)})
	}
	for _, large := range blocks[len(blocks)-2:] {
		large.StringTable = []string{strings.Repeat("x", 5<<20)}
	}
	for name, c := range map[string]struct {
		imports, adds codes.Code
		wantErr       string
	}{
		"operate":               {codes.OK, codes.PermissionDenied, ""},
		"write":                 {codes.PermissionDenied, codes.OK, ""},
		"an anonymous writer":   {codes.Unauthenticated, codes.OK, ""},
		"Pyroscope's metastore": {codes.Unimplemented, codes.OK, ""},
		"read":                  {codes.PermissionDenied, codes.PermissionDenied, "needs the role operate"},
		"a failing cluster":     {codes.Internal, codes.OK, "no import"},
	} {
		t.Run(name, func(t *testing.T) {
			target, client := &addTarget{imports: c.imports, adds: c.adds}, &Client{Timeout: time.Minute}
			index := &Index{client: client, index: target, operator: operator{client, target}}
			refusals, err := index.Add(t.Context(), blocks)
			if c.wantErr != "" {
				if err == nil || !strings.Contains(err.Error(), c.wantErr) || len(target.added) > 0 {
					t.Errorf("%d blocks were added, and the error is %v", len(target.added), err)
				}
				return
			}
			if err != nil || len(target.added) != len(blocks)-2 || len(refusals) != 2 ||
				!strings.HasSuffix(refusals[blocks[1]], "costly") || !strings.HasSuffix(refusals[blocks[3]], "invalid") {
				t.Errorf("%d of %d blocks were added, with the refusals %v and the error %v", len(target.added), len(blocks), refusals, err)
			}
		})
	}
}
