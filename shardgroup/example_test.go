package shardgroup_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/router"
	"github.com/skerrydb/skerry/shardgroup"
)

// A program adds a block through the public API, repeats the call if that may help, and finds the block.
func Example_addAndQuery() {
	ctx, conn, stop := embed()
	defer stop()
	now := time.Now().UnixMilli()
	block := &metastorev1.BlockMeta{
		FormatVersion: 1, Id: ulid.Make().String(), Shard: 1, MinTime: now, MaxTime: now,
		StringTable: []string{"", "shop", "cart", "service_name"},
		Datasets: []*metastorev1.Dataset{
			{Tenant: 1, Name: 2, MinTime: now, MaxTime: now, TableOfContents: []uint64{0, 1, 2}, Size: 3, Labels: []int32{1, 3, 2}},
		},
	}
	for ctx.Err() == nil {
		_, err := metastorev1.NewIndexServiceClient(conn).AddBlock(ctx, &metastorev1.AddBlockRequest{Block: block})
		if status.Code(err) != codes.Unavailable {
			must(err)
			break
		}
		time.Sleep(time.Second) // An add with the same id never counts twice.
	}
	found, err := metastorev1.NewMetadataQueryServiceClient(conn).QueryMetadata(ctx, &metastorev1.QueryMetadataRequest{
		TenantId: []string{"shop"}, StartTime: now - 1000, EndTime: now, Query: `{service_name="cart"}`,
	})
	must(err)
	fmt.Println(len(found.Blocks), found.Blocks[0].Id == block.Id)
	// Output: 1 true
}

// A call to all groups succeeds even if some do not respond, so a program must look at the error of each.
func Example_compactionStatus() {
	ctx, conn, stop := embed()
	defer stop()
	response, err := adminv1.NewAdminServiceClient(conn).CompactionStatus(ctx, &adminv1.CompactionStatusRequest{})
	must(err)
	for _, group := range response.Groups {
		fmt.Printf("group %d: paused %v, error %q\n", group.GroupId, group.GetStatus().GetPaused(), group.Error)
	}
	// Output: group 2: paused false, error ""
}

// Programs decide by the code of an error. Its text is for people.
func Example_refusal() {
	ctx, conn, stop := embed()
	defer stop()
	request := &adminv1.DeleteServiceRequest{Tenant: "shop", Service: "mistyped", DryRun: true}
	_, err := adminv1.NewAdminServiceClient(conn).DeleteService(ctx, request)
	fmt.Println(status.Code(err))
	// Output: NotFound
}

// embed runs a node and a router in this process, and connects to them. A program that calls a running cluster needs
// only the call of grpc.NewClient.
func embed() (_ context.Context, _ *grpc.ClientConn, stop func()) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	dir := mustHave(os.MkdirTemp("", "skerry"))
	listener := mustHave(net.Listen("tcp", "127.0.0.1:0"))
	address := listener.Addr().String()
	// Raft takes the same port on another loopback address.
	options := shardgroup.Options{
		DataDir: dir, APIAddress: address, RaftAddress: strings.Replace(address, "0.1:", "0.2:", 1), Found: true, Groups: 1,
	}
	node := mustHave(shardgroup.Open(ctx, options, zap.NewNop(), prometheus.NewRegistry()))
	must(node.WaitReady(ctx))
	pool := mustHave(router.NewPool(router.PoolOptions{}))
	direct := router.Direct(node.Service())
	routing := mustHave(router.New(router.Options{}, pool.Nodes(node.ID(), direct), router.StaticSeeds(direct), nil, nil))
	server := grpc.NewServer(mustHave(router.ServerOptions(router.Options{}, nil, nil))...)
	routing.RegisterPublic(server)
	routing.RegisterAdmin(server)
	go server.Serve(listener)

	conn := mustHave(grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials())))
	return ctx, conn, func() {
		conn.Close()
		server.Stop()
		routing.Close()
		pool.Close()
		must(errors.Join(node.Close(), os.RemoveAll(dir)))
		cancel()
	}
}

func mustHave[T any](value T, err error) T {
	must(err)
	return value
}
