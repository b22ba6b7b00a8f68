package receive

import (
	"context"
	"slices"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// A span lists at most tracedTenants tenants, each truncated to tracedBytes.
const tracedTenants, tracedBytes = 16, 150

// describe adds a request's tenants, block, shard or group to its tracing span. The request has not been validated yet.
func describe(ctx context.Context, request any) {
	span := trace.SpanFromContext(ctx)
	if !span.IsRecording() {
		return
	}
	var tenants []string
	note := func(tenant string) {
		if tenant == "" || len(tenants) == tracedTenants {
			return
		}
		tenant = text(tenant)
		if !slices.Contains(tenants, tenant) {
			tenants = append(tenants, tenant)
		}
	}
	switch r := request.(type) {
	case *metastorev1.AddBlockRequest:
		block, names := r.GetBlock(), r.GetBlock().GetStringTable()
		span.SetAttributes(attribute.String("skerry.block", text(block.GetId())), attribute.Int64("skerry.shard", int64(block.GetShard())))
		noteAt := func(at int32) {
			if at >= 0 && int(at) < len(names) {
				note(names[at])
			}
		}
		noteAt(block.GetTenant())
		for _, dataset := range block.GetDatasets() {
			noteAt(dataset.GetTenant())
		}
	case *metastorev1.GetBlockMetadataRequest:
		span.SetAttributes(attribute.Int64("skerry.shard", int64(r.GetBlocks().GetShard())))
		note(r.GetBlocks().GetTenant())
	case interface{ GetTenantId() string }:
		note(r.GetTenantId())
	case interface{ GetTenantId() []string }:
		for _, tenant := range r.GetTenantId() {
			note(tenant)
		}
	case interface{ GetGroupId() uint64 }:
		span.SetAttributes(attribute.Int64("skerry.group", int64(r.GetGroupId())))
	}
	if len(tenants) > 0 {
		span.SetAttributes(attribute.String("skerry.tenant", strings.Join(tenants, "|")))
	}
}

// text truncates a client's string and makes it valid UTF-8. One invalid string would make the export of a whole batch of spans fail.
func text(s string) string { return strings.ToValidUTF8(s[:min(len(s), tracedBytes)], "?") }
