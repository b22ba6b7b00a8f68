package metastorev1

import (
	"context"
	"path"
	"slices"

	"google.golang.org/grpc"
)

// This file has the calls that later releases of Pyroscope add to CompactionService. They are not generated, because
// further methods in the generated interfaces would break the programs that implement those.

const (
	listJobsRoute       = "/metastore.v1.CompactionService/ListCompactionJobs"
	deleteDatasetsRoute = "/metastore.v1.CompactionService/DeleteDatasets"
)

// CompactionOperatorServer serves all calls of CompactionService.
type CompactionOperatorServer interface {
	CompactionServiceServer
	ListCompactionJobs(context.Context, *ListCompactionJobsRequest) (*ListCompactionJobsResponse, error)
	DeleteDatasets(context.Context, *DeleteDatasetsRequest) (*DeleteDatasetsResponse, error)
}

// RegisterCompactionOperatorServer is used instead of RegisterCompactionServiceServer.
func RegisterCompactionOperatorServer(registrar grpc.ServiceRegistrar, server CompactionOperatorServer) {
	service := CompactionService_ServiceDesc
	service.Methods = append(slices.Clone(service.Methods),
		unaryMethod(listJobsRoute, server.ListCompactionJobs), unaryMethod(deleteDatasetsRoute, server.DeleteDatasets))
	registrar.RegisterService(&service, server)
}

func unaryMethod[In, Out any](route string, serve func(context.Context, *In) (*Out, error)) grpc.MethodDesc {
	handle := func(ctx context.Context, request any) (any, error) { return serve(ctx, request.(*In)) }
	return grpc.MethodDesc{
		MethodName: path.Base(route),
		Handler: func(server any, ctx context.Context, decode func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
			request := new(In)
			if err := decode(request); err != nil {
				return nil, err
			}
			if intercept == nil {
				return handle(ctx, request)
			}
			return intercept(ctx, request, &grpc.UnaryServerInfo{Server: server, FullMethod: route}, handle)
		},
	}
}

// CompactionOperatorClient makes the calls that CompactionServiceClient lacks.
type CompactionOperatorClient struct{ Conn grpc.ClientConnInterface }

// ListCompactionJobs returns the jobs that wait or run.
func (c CompactionOperatorClient) ListCompactionJobs(
	ctx context.Context, request *ListCompactionJobsRequest, options ...grpc.CallOption,
) (*ListCompactionJobsResponse, error) {
	response := &ListCompactionJobsResponse{}
	return response, c.Conn.Invoke(ctx, listJobsRoute, request, response, options...)
}

// DeleteDatasets deletes some services of a tenant from the blocks that overlap a window.
func (c CompactionOperatorClient) DeleteDatasets(
	ctx context.Context, request *DeleteDatasetsRequest, options ...grpc.CallOption,
) (*DeleteDatasetsResponse, error) {
	response := &DeleteDatasetsResponse{}
	return response, c.Conn.Invoke(ctx, deleteDatasetsRoute, request, response, options...)
}
