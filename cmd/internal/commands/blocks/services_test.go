package blocks

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

var serviceS = &raftlogv1.DeletedService{Tenant: "a", Service: "s"}

// stuckAdmin is a fake server whose one deletion never advances.
type stuckAdmin struct {
	adminv1.AdminServiceClient
	deletion *nodev1.ServiceDeletion
}

func (s stuckAdmin) ListServiceDeletions(
	ctx context.Context, _ *adminv1.ListServiceDeletionsRequest, _ ...grpc.CallOption,
) (*nodev1.ListServiceDeletionsResponse, error) {
	if s.deletion.Blocks > 0 || s.deletion.Incomplete {
		s.deletion.Tombstoned++
	}
	return &nodev1.ListServiceDeletionsResponse{Deletions: []*nodev1.ServiceDeletion{s.deletion}}, ctx.Err()
}

func TestWaitEndsIfAnOperatorIsNeeded(t *testing.T) {
	for advice, d := range map[string]*nodev1.ServiceDeletion{
		"skerry block remove":      {Service: "s", Blocks: 1},
		"skerry compaction resume": {Service: "s", Blocks: 1, Paused: true},
		"-confirm a/s -until ":     {Service: "s", Incomplete: true},
		"delete that folder":       {Service: "s", Receipt: &nodev1.Receipt{Remains: []string{"a/phlaredb/: delete that folder"}}},
		"has not advanced":         {Service: "s", Receipt: &nodev1.Receipt{}},
		"are upgraded":             {Service: "s"},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*stallTime)
			defer cancel()
			err := awaitDeletion(ctx, cli.Streams{Err: io.Discard}, &client.Client{Timeout: time.Minute}, stuckAdmin{deletion: d}, serviceS)
			if err == nil || !strings.Contains(err.Error(), advice) {
				t.Errorf("got %v, want %q", err, advice)
			}
		})
	}
}

// completingAdmin is a fake server whose nodes complete a deletion after some reads.
type completingAdmin struct {
	adminv1.AdminServiceClient
	reads int
}

func (c *completingAdmin) ListServiceDeletions(
	context.Context, *adminv1.ListServiceDeletionsRequest, ...grpc.CallOption,
) (*nodev1.ListServiceDeletionsResponse, error) {
	c.reads++
	d := &nodev1.ServiceDeletion{Service: "s", Incomplete: c.reads < 3, Receipt: &nodev1.Receipt{}}
	if c.reads == 5 { // Only now have the nodes checked the bucket.
		d.GoneBy, d.Receipt.Checked = 1, 1
	}
	return &nodev1.ListServiceDeletionsResponse{Deletions: []*nodev1.ServiceDeletion{d}}, nil
}

func TestWaitLetsTheNodesComplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		admin := &completingAdmin{}
		err := awaitDeletion(t.Context(), cli.Streams{Err: io.Discard}, &client.Client{Timeout: time.Minute}, admin, serviceS)
		if err != nil || admin.reads != 5 {
			t.Errorf("after %d reads: %v", admin.reads, err)
		}
	})
}

func TestFailedDeletionMayBePartial(t *testing.T) {
	for code, partial := range map[codes.Code]bool{codes.Unavailable: true, codes.DeadlineExceeded: true, codes.NotFound: false} {
		err := deletionFailed(&raftlogv1.DeletedService{Tenant: "a"}, time.UnixMilli(1500), &client.Error{Status: status.New(code, "failed")})
		if strings.Contains(err.Error(), "delete a -confirm a -until 1970-01-01T00:00:01.500Z") != partial ||
			strings.Contains(err.Error(), "try again") {
			t.Errorf("%v: %v", code, err)
		}
	}
}

// Without its window, the advice would delete the service's whole history.
func TestAdviceKeepsTheWindow(t *testing.T) {
	const window = " -from 1970-01-01T00:00:01.000Z -to 1970-01-01T00:00:02.000Z"
	incomplete := &nodev1.ServiceDeletion{Service: "s", From: 1000, To: 2000, Incomplete: true}
	for _, err := range []error{
		deletionFailed(incomplete.Of("a"), time.Now(), &client.Error{Status: status.New(codes.Unavailable, "failed")}),
		needsOperator("a", incomplete),
		needsOperator("a", &nodev1.ServiceDeletion{Service: "s", From: 1000, To: 2000, Stopped: true}),
	} {
		if err == nil || !strings.Contains(err.Error(), window) {
			t.Errorf("got %v", err)
		}
	}
}
