package server

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/base/signpost"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/config"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// callOf makes a call to a service that needs at most the range map. It returns nil if the call reached the service.
func callOf(t *testing.T, conn *grpc.ClientConn, service string) (err error) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	switch service {
	case adminv1.AdminService_ServiceDesc.ServiceName:
		_, err = adminv1.NewAdminServiceClient(conn).Status(ctx, &adminv1.StatusRequest{})
	case nodev1.NodeService_ServiceDesc.ServiceName:
		_, err = nodev1.NewNodeServiceClient(conn).Hello(ctx, &nodev1.HelloRequest{})
	default:
		_, err = metastorev1.NewIndexServiceClient(conn).AddBlock(ctx, &metastorev1.AddBlockRequest{})
	}
	if status.Code(err) == codes.InvalidArgument {
		return nil
	}
	return err
}

func dialAsCommand(t *testing.T, listener net.Listener) *grpc.ClientConn {
	conn, err := (&client.Client{Addr: dialable(listener.Addr()), Timeout: time.Minute}).Dial()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// The router refers an admin call to a node, and the node refers it to its admin port.
func TestCommandsFindOperatorsThroughARouter(t *testing.T) {
	admin, node := adminv1.AdminService_ServiceDesc.ServiceName, nodev1.NodeService_ServiceDesc.ServiceName
	ofNode, ofRouter := testSettings(t, config.CommandServe), testSettings(t, config.CommandRouter)
	ofNode.NodeAddress, ofNode.AdminAddress = freeAddress(t), "127.0.0.1:0"
	ofRouter.GRPCAddress, ofRouter.Join = ":0", []string{ofNode.NodeAddress}
	router := startProcess(t, ofRouter)
	conn := dialAsCommand(t, router.ports.public)
	if err := callOf(t, conn, admin); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "has no map") {
		t.Errorf("a router without a map: %v", err)
	}
	s := startProcess(t, ofNode)
	eventually(t, "the router to be ready", func() bool { return router.ready() == nil && s.ready() == nil })
	if err := callOf(t, conn, admin); err != nil {
		t.Error(err)
	}
	if err := callOf(t, dialTest(t, dialable(router.ports.public.Addr()), insecure.NewCredentials()), admin); status.Code(err) != codes.Unimplemented {
		t.Errorf("the router itself serves operators: %v", err)
	}
	// The referral for a node API call is not followed automatically, because the command must choose the node.
	if referral, _ := signpost.In(status.Convert(callOf(t, conn, node))); !referral.ToNodes || strings.Join(referral.Addresses, ",") != ofNode.NodeAddress {
		t.Errorf("a call of the node API is referred to %+v", referral)
	}
}
