package receive

import (
	"fmt"
	"strings"
	"testing"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestSpansNameTheirSubject(t *testing.T) {
	segment := &metastorev1.BlockMeta{Id: "x", Shard: 7, StringTable: []string{"", "a", "b\xff"},
		Datasets: []*metastorev1.Dataset{{Tenant: 1}, {Tenant: 1}, {Tenant: 2}, {Tenant: 3}, {Tenant: -1}}}
	for want, request := range map[string]any{
		"block=x shard=7 tenant=a|b?":            &metastorev1.AddBlockRequest{Block: segment},
		"block= shard=0":                         &metastorev1.AddBlockRequest{},
		"shard=3 tenant=a":                       &metastorev1.GetBlockMetadataRequest{Blocks: &metastorev1.BlockList{Tenant: "a", Shard: 3}},
		"tenant=a|b|c|d|e|f|g|h|i|j|k|l|m|n|o|p": &metastorev1.QueryMetadataRequest{TenantId: strings.Split("abcdefghijklmnopqrs", "")},
		"tenant=" + strings.Repeat("t", 150):     &metastorev1.GetTenantRequest{TenantId: strings.Repeat("t", 1000)},
		"group=4":                                &nodev1.AddBlockRequest{GroupId: 4},
	} {
		ctx, span := sdktrace.NewTracerProvider().Tracer("").Start(t.Context(), "call")
		describe(ctx, request)
		var got []string
		for _, a := range span.(sdktrace.ReadOnlySpan).Attributes() {
			got = append(got, fmt.Sprint(strings.TrimPrefix(string(a.Key), "skerry."), "=", a.Value.AsInterface()))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%T: %q, want %q", request, got, want)
		}
	}
}
