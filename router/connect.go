package router

import (
	"context"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/skerrydb/skerry/proto/wirecodec"
)

// connectBufferBytes is the buffer of a connection within the process.
const connectBufferBytes = 64 << 10

// Connect returns a connection to the router's index and admin APIs, which needs no role. It is made in memory, because a
// port would expose it to all users of the machine. Responses may have up to responseBytes. The caller must call stop.
func (r *Router) Connect(responseBytes int, more ...grpc.ServerOption) (conn *grpc.ClientConn, stop func(), err error) {
	options, err := NodeServerOptions(nil, r.log, nil)
	if err != nil {
		return nil, nil, err
	}
	listener := bufconn.Listen(connectBufferBytes)
	conn, err = grpc.NewClient("passthrough:///router", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(wirecodec.Codec{}), grpc.MaxCallRecvMsgSize(responseBytes)))
	if err != nil {
		return nil, nil, err
	}
	server := grpc.NewServer(append(append(options, more...), grpc.WaitForHandlers(true))...)
	r.RegisterIndex(server)
	r.RegisterAdmin(server)
	go func() { _ = server.Serve(listener) }() // Serve returns when the server is stopped.
	return conn, func() {
		_ = conn.Close() // The connection has no buffered data to lose.
		server.Stop()
	}, nil
}
