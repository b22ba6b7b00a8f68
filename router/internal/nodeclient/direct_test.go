package nodeclient

import (
	"context"
	"reflect"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestDirectReachesEveryMethod(t *testing.T) {
	client := reflect.ValueOf(Direct(nodev1.UnimplementedNodeServiceServer{}))
	for _, desc := range nodev1.NodeService_ServiceDesc.Methods {
		method := client.MethodByName(desc.MethodName)
		results := method.Call([]reflect.Value{reflect.ValueOf(t.Context()), reflect.New(method.Type().In(1).Elem())})
		err, _ := results[1].Interface().(error)
		if want := "method " + desc.MethodName + " not implemented"; status.Convert(err).Message() != want || !results[0].IsNil() {
			t.Errorf("got %v, %v; want %q", results[0], err, want)
		}
	}
}

type echoingNode struct {
	nodev1.UnimplementedNodeServiceServer
}

func (echoingNode) Operate(ctx context.Context, in *nodev1.OperateRequest) (*nodev1.OperateResponse, error) {
	return &nodev1.OperateResponse{Steps: []string{in.GetReason()}}, ctx.Err()
}

func TestDirectCarriesMessagesAndErrors(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	client, in := Direct(echoingNode{}), &nodev1.OperateRequest{Reason: "why"}
	if out, err := client.Operate(ctx, in); err != nil || !slices.Equal(out.GetSteps(), []string{"why"}) {
		t.Errorf("got %v, %v", out, err)
	}
	cancel()
	if out, err := client.Operate(ctx, in); out != nil || status.Code(err) != codes.Canceled {
		t.Errorf("after the cancellation: got %v, %v", out, err)
	}
}
