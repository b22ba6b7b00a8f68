package client

import (
	"context"
	"flag"
	"io"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/bench/local/addresstest"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// A command with concurrent calls cancels the others once one is refused. Calls that never had a connection must not
// hide that nothing was changed.
func TestCancelledCallsWithoutConnectionChangeNothing(t *testing.T) {
	command := cli.Command{Name: "add", Setup: func(set *flag.FlagSet) cli.Action {
		set.String("reason", "", "")
		c := Flags(set)
		return c.Connected(func(ctx context.Context, _ cli.Streams, conn *grpc.ClientConn) error {
			add := metastorev1.NewIndexServiceClient(conn).AddBlock
			_, refused := Call(ctx, c, add, &metastorev1.AddBlockRequest{})
			cancelled, cancel := context.WithCancel(ctx)
			cancel()
			if _, err := Call(cancelled, c, add, &metastorev1.AddBlockRequest{}); err == nil {
				t.Error("a cancelled call has succeeded")
			}
			return refused
		})
	}}
	std := cli.Streams{Out: io.Discard, Err: io.Discard, Env: func(string) (string, bool) { return "", false }}
	args := []string{"add", "-addr", addresstest.Free(t, addresstest.OwnIP())}
	err := cli.Dispatch(t.Context(), std, []cli.Command{command}, args)
	if err == nil || !strings.HasSuffix(err.Error(), "nothing was changed") {
		t.Error(err)
	}
}
