package backups

import (
	"context"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/commands/bucket"
	"github.com/skerrydb/skerry/proto/wirecodec"
	"github.com/skerrydb/skerry/router"
	"github.com/skerrydb/skerry/shardgroup"
)

// takeOverInProcess runs the take-over against a node in this process. It connects to the router in memory, because a TCP port
// would expose the admin API to all users of the machine.
func takeOverInProcess(ctx context.Context, std cli.Streams, takeOver *bucket.TakeOver, node *shardgroup.Node) (complete bool, err error) {
	pool, err := router.NewPool(router.PoolOptions{})
	if err != nil {
		return false, err
	}
	defer pool.Close()
	direct := router.Direct(node.Service())
	routing, err := router.New(router.Options{}, pool.Nodes(node.ID(), direct), router.StaticSeeds(direct), nil, nil)
	if err != nil {
		return false, err
	}
	defer routing.Close()
	options, err := router.NodeServerOptions(nil, nil, nil)
	if err != nil {
		return false, err
	}
	server, listener := grpc.NewServer(append(options, grpc.WaitForHandlers(true))...), bufconn.Listen(1<<20)
	routing.RegisterIndex(server)
	routing.RegisterAdmin(server)
	go func() { _ = server.Serve(listener) }() // Serve returns only after Stop
	defer server.Stop()
	c := &client.Client{Addr: "restore", Timeout: time.Minute}
	conn, err := grpc.NewClient("passthrough:///"+c.Addr, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(wirecodec.Codec{}), grpc.MaxCallRecvMsgSize(router.MaxMessageBytes)))
	if err != nil {
		return false, err
	}
	defer conn.Close()
	return takeOver.Run(ctx, std, c, conn)
}
