package server

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/skerrydb/skerry/cmd/internal/config"
)

// Every RPC on every port either counts its request against the memory limit for requests, or refuses the call without reading it.
func TestAllRequestsCountTowardsTheBudget(t *testing.T) {
	for _, adminAddress := range []string{"", "127.0.0.1:0"} {
		settings := testSettings(t, config.CommandServe)
		settings.AdminAddress = adminAddress
		settings.RequestsBytesMax = 1 // too little for any call
		s := startProcess(t, settings)
		ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(t.Context(), "skerry-command", "1"), time.Minute)
		defer cancel()
		for _, a := range s.apis {
			conn := dialTest(t, a.listener.Addr().String(), insecure.NewCredentials())
			for service, info := range a.server.GetServiceInfo() {
				for _, method := range info.Methods {
					err := conn.Invoke(ctx, "/"+service+"/"+method.Name, &emptypb.Empty{}, &emptypb.Empty{}, grpc.WaitForReady(true))
					text := status.Convert(err).Message()
					if !strings.Contains(text, "-limits.max-requests-bytes") && !strings.Contains(text, "it is at ") {
						t.Errorf("%s, %s/%s: %v", a.name, service, method.Name, err)
					}
				}
			}
		}
	}
}
