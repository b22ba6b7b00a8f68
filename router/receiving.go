package router

import (
	"context"
	"math"
	"strings"
	"time"

	"google.golang.org/grpc"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
	"github.com/skerrydb/skerry/router/internal/receive"
)

const (
	// receiveTimeout is how long a client may take to send the next 256 KiB of a request.
	receiveTimeout = 10 * time.Second
	// maxHeaderBytes bounds the headers of a call. gRPC's own bound is 16 MiB.
	maxHeaderBytes = 64 << 10
	// envelopeBytes is the part of a request's size limit that allows for the fields other than the block or the block ids.
	envelopeBytes = 64 << 10
	// idBytes is the size that a request's limit allows for each encoded block id.
	idBytes = 32
	// maxPlainRequestBytes limits the size of the public requests that contain only names, such as tenant ids.
	maxPlainRequestBytes = 4 << 20
	// maxHealthBytes limits the size of a health request, which contains only the name of a service.
	maxHealthBytes = 1 << 10
)

// PublicRegistrar returns a registrar for adding more services to the server that was passed to RegisterPublic. Their requests are
// limited by Options.MaxRequestBytes, and count towards Options.RequestsMemoryBytes.
func (r *Router) PublicRegistrar(server grpc.ServiceRegistrar) grpc.ServiceRegistrar {
	return r.requests.Registrar(server, receive.Port{
		MaxBytes: r.options.MaxRequestBytes, MaxBytesOf: r.maxBytesOf, Timeout: receiveTimeout, Anonymous: r.anonymous,
	})
}

// NodeRegistrar returns a registrar for a server that was made with NodeServerOptions. Requests to the services registered through it
// count towards Options.RequestsMemoryBytes, and may also use a reserved part of that memory that public requests cannot use.
func (r *Router) NodeRegistrar(server grpc.ServiceRegistrar) grpc.ServiceRegistrar {
	return r.requests.Registrar(server, receive.Port{
		Inner: true, MaxBytes: nodeclient.MaxNodeMessage, MaxBytesOf: r.maxBytesOf, Timeout: receiveTimeout, Anonymous: r.anonymous,
	})
}

// SetAnonymous sets the function that recognises callers without a token. Their requests are limited to a separate sixteenth of Options.RequestsMemoryBytes,
// and their GetTenant requests to another sixteenth. SetAnonymous must be called before any service is registered.
func (r *Router) SetAnonymous(anonymous func(context.Context) bool) { r.anonymous = anonymous }

// maxBytesOf returns the maximum size of a valid request for an RPC. Larger requests are refused without being read.
func (r *Router) maxBytesOf(route string) int {
	switch route {
	case metastorev1.IndexService_AddBlock_FullMethodName, nodev1.NodeService_AddBlock_FullMethodName:
		return metastorev1.MaxBlockBytes + envelopeBytes
	case metastorev1.MetadataQueryService_QueryMetadata_FullMethodName, metastorev1.MetadataQueryService_QueryMetadataLabels_FullMethodName:
		return r.options.MaxQueryBytes
	case metastorev1.IndexService_GetBlockMetadata_FullMethodName:
		return min(r.options.MaxIDs, MaxMessageBytes/idBytes)*idBytes + envelopeBytes
	case healthv1.Health_Check_FullMethodName, healthv1.Health_Watch_FullMethodName, healthv1.Health_List_FullMethodName:
		return maxHealthBytes
	case metastorev1.TenantService_GetTenant_FullMethodName:
		return envelopeBytes
	case metastorev1.CompactionService_PollCompactionJobs_FullMethodName:
		return math.MaxInt // no limit, because a poll may report any number of blocks
	}
	if strings.HasPrefix(route, "/"+nodev1.NodeService_ServiceDesc.ServiceName+"/") ||
		strings.HasPrefix(route, "/"+adminv1.AdminService_ServiceDesc.ServiceName+"/") {
		return math.MaxInt
	}
	return maxPlainRequestBytes
}
