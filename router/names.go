package router

import (
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
	"github.com/skerrydb/skerry/router/internal/rangemap"
)

// What a process needs to reach nodes.
type (
	// Nodes finds the client of a node by its record.
	Nodes = nodeclient.Nodes
	// Seeds are the nodes that a router without a map asks for one.
	Seeds = nodeclient.Seeds
	// Pool keeps one connection for each address of a node.
	Pool = nodeclient.Pool
	// PoolOptions configures the connections to nodes.
	PoolOptions = nodeclient.PoolOptions
	// MapSource keeps the range map.
	MapSource = rangemap.Source
)

// Errors of options, the range map and the pool.
var (
	ErrOptions      = nodeclient.ErrOptions
	ErrPoolClosed   = nodeclient.ErrPoolClosed
	ErrNoMap        = rangemap.ErrNoMap
	ErrOtherCluster = rangemap.ErrOtherCluster
	// ErrSuperseded means that the router has met the successor of its cluster.
	ErrSuperseded = rangemap.ErrSuperseded
)

// MaxMessageBytes bounds a message in either direction, as Pyroscope's clients
// and servers do.
const MaxMessageBytes = nodeclient.MaxMessageBytes

// NewPool makes a pool without connections. Close it in the end.
func NewPool(options PoolOptions) (*Pool, error) { return nodeclient.NewPool(options) }

// Direct is the client of a node in the same process. The server must neither change nor
// keep the request, and must hand over the answer for good.
func Direct(server nodev1.NodeServiceServer) nodev1.NodeServiceClient {
	return nodeclient.Direct(server)
}

// StaticSeeds always returns the same clients.
func StaticSeeds(clients ...nodev1.NodeServiceClient) Seeds {
	return nodeclient.StaticSeeds(clients...)
}

// DialOptions returns what a connection to a node needs, except credentials. Tracing may be
// nil.
func DialOptions(tracing trace.TracerProvider) []grpc.DialOption {
	return nodeclient.DialOptions(tracing)
}
