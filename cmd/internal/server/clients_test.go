package server

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// The limits on client connections and message sizes take effect on the public port.
func TestWhatClientsAreGranted(t *testing.T) {
	slowtest.Skip(t)
	settings := testSettings(t, config.CommandServe)
	settings.ConnectionAgeMax = 300 * time.Millisecond
	settings.RequestBytesMax, settings.AnswerBytesMax = 8<<20, 1<<20
	s := startProcess(t, settings)
	eventually(t, "the process to be ready", func() bool { return s.ready() == nil })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	conn := dialTest(t, s.ports.public.Addr().String(), insecure.NewCredentials())
	index := metastorev1.NewIndexServiceClient(conn)

	block := benchBlock(1)
	if _, err := index.AddBlock(ctx, &metastorev1.AddBlockRequest{Block: block}); err != nil {
		t.Fatal(err)
	}
	list := func(times int) error {
		_, err := index.GetBlockMetadata(ctx, &metastorev1.GetBlockMetadataRequest{Blocks: &metastorev1.BlockList{
			Shard: block.GetShard(), Blocks: slices.Repeat([]string{block.GetId()}, times),
		}})
		return err
	}
	if err := list(1); err != nil {
		t.Error(err)
	}
	if err := list(1 + 1<<20/block.SizeVT()); status.Code(err) != codes.InvalidArgument ||
		!strings.Contains(err.Error(), "the response is too large for the limit of 1MiB (-grpc.max-answer-bytes)") {
		t.Errorf("a response of more than 1 MiB: %v", err)
	}
	block.StringTable = append(block.StringTable, strings.Repeat("x", 8<<20))
	if _, err := index.AddBlock(ctx, &metastorev1.AddBlockRequest{Block: block}); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("a request of more than 8 MiB: %v", err)
	}

	for state := conn.GetState(); state != connectivity.Idle; state = conn.GetState() {
		if !conn.WaitForStateChange(ctx, state) {
			t.Fatal("the connection grows older than it may")
		}
	}
	if err := list(1); err != nil {
		t.Errorf("on the next connection: %v", err)
	}
}
