package router

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/reasons"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/proto/selector"
	"github.com/skerrydb/skerry/router/internal/fanout"
	"github.com/skerrydb/skerry/router/internal/merge"
)

type queryService struct {
	metastorev1.UnimplementedMetadataQueryServiceServer
	router *Router
}

// QueryMetadata returns the blocks sorted by tenant, shard and id.
func (s *queryService) QueryMetadata(ctx context.Context, request *metastorev1.QueryMetadataRequest) (*metastorev1.QueryMetadataResponse, error) {
	selection, err := s.router.options.selectBlocks(request)
	if err != nil {
		return nil, err
	}
	selection.service = selector.Service(request.GetShardSelector())
	result, err := s.router.query(ctx, selection, false)
	if err != nil {
		return nil, err
	}
	response := &metastorev1.QueryMetadataResponse{}
	merge.Attach(ctx, response, result.Blocks)
	return response, nil
}

// QueryMetadataLabels returns the distinct label sets, reduced to the requested labels and sorted.
func (s *queryService) QueryMetadataLabels(
	ctx context.Context, request *metastorev1.QueryMetadataLabelsRequest,
) (*metastorev1.QueryMetadataLabelsResponse, error) {
	selection, err := s.router.options.selectBlocks(request)
	if err != nil {
		return nil, err
	}
	if len(request.GetLabels()) == 0 {
		return &metastorev1.QueryMetadataLabelsResponse{}, nil
	}
	result, err := s.router.query(ctx, selection, true)
	if err != nil {
		return nil, err
	}
	return &metastorev1.QueryMetadataLabelsResponse{Labels: result.Labels}, nil
}

// queryRequest has the fields that metadata queries and label queries share.
type queryRequest interface {
	GetTenantId() []string
	GetStartTime() int64
	GetEndTime() int64
	GetQuery() string
	GetLabels() []string
	SizeVT() int
}

// selection is a validated query with the spans of the hash space that it reads.
type selection struct {
	request queryRequest
	tenants []string      // sorted, distinct; "" stands for blocks without a tenant
	spans   []fanout.Span // the last one is that of all streams
	service string        // the hinted service, if any
}

// selectBlocks validates a query and returns its selection. Every query reads all streams, because any stream may hold recent data of
// any tenant.
func (o Options) selectBlocks(request queryRequest) (*selection, error) {
	if err := o.checkQuery(request); err != nil {
		invalid := status.Errorf(codes.InvalidArgument, "invalid query: %v", err)
		return nil, reasons.Mark(cmp.Or(reasons.Marked(err), reasons.InvalidRequest), invalid)
	}
	return newSelection(request, request.GetTenantId()), nil
}

// newSelection computes the spans in which the tenants may have data: their own spans and all streams.
func newSelection(request queryRequest, tenants []string) *selection {
	s := &selection{request: request, tenants: slices.Clone(tenants)}
	slices.Sort(s.tenants)
	s.tenants = slices.Compact(s.tenants)
	seen := map[fanout.Span]bool{}
	for _, tenant := range s.tenants {
		// The spans of two tenants may be identical, but never overlap partially.
		if at := fanout.TenantSpan(tenant); tenant != "" && !seen[at] {
			seen[at] = true
			s.spans = append(s.spans, at)
		}
	}
	s.spans = append(s.spans, fanout.AllStreams())
	return s
}

func (o Options) checkQuery(request queryRequest) error {
	if len(request.GetTenantId()) == 0 {
		return fmt.Errorf("tenant_id is required")
	}
	if n := len(request.GetTenantId()); n > o.MaxTenants {
		return fmt.Errorf("the request has %d tenants, at most %d are allowed", n, o.MaxTenants)
	}
	if n := len(request.GetLabels()); n > o.MaxLabels {
		return fmt.Errorf("the request has %d labels, at most %d are allowed", n, o.MaxLabels)
	}
	if n := request.SizeVT(); n > o.MaxQueryBytes {
		return reasons.Mark(reasons.TooLarge, fmt.Errorf("the request has %d bytes, at most %d are allowed", n, o.MaxQueryBytes))
	}
	// Our codec does not check for valid UTF-8, and a gRPC call to a node would fail on invalid strings.
	if !utf8.ValidString(request.GetQuery()) {
		return fmt.Errorf("the selector is not UTF-8")
	}
	for _, text := range slices.Concat(request.GetTenantId(), request.GetLabels()) {
		if !utf8.ValidString(text) {
			return fmt.Errorf("%.64q is not UTF-8", text)
		}
	}
	_, err := selector.Parse(request.GetQuery())
	return err
}

// ask builds the request for one group.
func (s *selection) ask(p fanout.Part, maxBytes uint64) *nodev1.QueryRequest {
	request := s.of(s.tenantsOf(p))
	request.GroupId, request.Ranges, request.MaxBytes = p.Group, p.Refs, maxBytes
	return request
}

// of builds the node request for the given subset of the query's tenants. The caller fills in the group and its ranges.
func (s *selection) of(tenants []string) *nodev1.QueryRequest {
	return &nodev1.QueryRequest{
		Tenants: tenants, StartTime: s.request.GetStartTime(), EndTime: s.request.GetEndTime(), Selector: s.request.GetQuery(), Labels: s.request.GetLabels(),
		Service: s.service,
	}
}

// tenantsOf returns those of the query's tenants that may have data in the given Part. If the Part includes streams, it returns all of them.
func (s *selection) tenantsOf(p fanout.Part) []string {
	touched := map[uint64]bool{}
	for _, ref := range p.Refs {
		if ref.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_STREAM {
			return s.tenants
		}
		// A RangeRef for a tenant never extends beyond that tenant's span.
		touched[clusterv1.TenantStart(ref.GetLo())] = true
	}
	var tenants []string
	for _, tenant := range s.tenants {
		if lo, _ := clusterv1.TenantSpan(tenant); tenant != "" && touched[lo] {
			tenants = append(tenants, tenant)
		}
	}
	return tenants
}
