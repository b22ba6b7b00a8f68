package router

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/proto/wirecodec"
	"github.com/skerrydb/skerry/router/internal/fanout"
	"github.com/skerrydb/skerry/router/internal/merge"
)

func askFor(tenant string, t *testing.T, r *Router) error {
	_, err := (&queryService{router: r}).QueryMetadata(t.Context(), &metastorev1.QueryMetadataRequest{TenantId: []string{tenant}, Query: "{}"})
	return err
}

// Clients retry each refusal up to 50 times within 20 s. These retries must be refused quickly, and must not add load on the nodes.
func TestOverloadedReadsAreRefusedSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 1, 1, 3)
		r := c.start(t, Options{})
		full := routeFault(codes.ResourceExhausted, clusterv1.RouteError_REASON_OVERLOADED)
		c.setBefore(failing("QueryBlocks", 1<<30, full))
		start := time.Now()
		for range 50 {
			begun := time.Now()
			wantCode(t, askFor("a", t, r), codes.Unavailable)
			if took := time.Since(begun); took > time.Second {
				t.Errorf("refused after %s", took)
			}
			time.Sleep(30 * time.Millisecond)
		}
		// One retry is let through every 100 ms, and it tries three replicas.
		if calls := time.Duration(len(c.calls("QueryBlocks"))); calls > 3*(time.Since(start)/overloadTries+1) {
			t.Errorf("50 repeats in %s became %d calls to overloaded nodes", time.Since(start), calls)
		}
		c.setBefore(nil)
		time.Sleep(overloadTries)
		for range 2 { // a retry is let through and succeeds
			if err := askFor("a", t, r); err != nil {
				t.Errorf("after the overload: %v", err)
			}
		}
		// A different query is not refused.
		c.setBefore(nil)
		if err := askFor("b", t, r); err != nil {
			t.Errorf("another tenant: %v", err)
		}
		// A query succeeds if one replica is not overloaded.
		c.setBefore(failing("QueryBlocks", 2, full))
		if err := askFor("a", t, r); err != nil {
			t.Errorf("two of three replicas are overloaded: %v", err)
		}
	})
}

// After a retry of a refused query succeeds, the router lets one more retry through to the nodes, not all of them.
func TestAnAnswerLetsOneIn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOverloads()
		o.remember(1)
		o.answered(1)
		if o.refuse(1) != nil || o.refuse(1) == nil {
			t.Error("want one to pass, and the next refused")
		}
		time.Sleep(overloadLasts + 1)
		if err := errors.Join(o.refuse(1), o.refuse(1)); err != nil {
			t.Errorf("after the overload: %v", err)
		}
	})
}

func TestRememberedOverloadsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOverloads()
		for i := range uint64(3 * overloadsMax) {
			o.remember(i)
		}
		if len(o.last) != overloadsMax || o.refuse(0) == nil {
			t.Errorf("%d are remembered, want %d", len(o.last), overloadsMax)
		}
		time.Sleep(overloadLasts + 1)
		o.remember(1 << 40)
		if len(o.last) != 1 {
			t.Errorf("%d are remembered after their time", len(o.last))
		}
	})
}

// The router reserves memory for responses from other nodes, and for the merged response.
func TestAnswersOfARouterTakeMemory(t *testing.T) {
	c := newFakeCluster(t, 1, 1, 1)
	r := c.start(t, Options{})
	for i := range 300 {
		block := newBlock("a", 1, i+1)
		block.StringTable = append(block.StringTable, string(make([]byte, 1000)))
		if err := addBlock(t.Context(), r, block); err != nil {
			t.Fatal(err)
		}
	}
	memory := wirecodec.NewMemory(1 << 20)
	var used int64
	_, err := memory.Unary(t.Context(), &metastorev1.QueryMetadataRequest{TenantId: []string{"a"}, Query: "{}"}, nil,
		func(ctx context.Context, request any) (any, error) {
			answer, err := (&queryService{router: r}).QueryMetadata(ctx, request.(*metastorev1.QueryMetadataRequest))
			used, _, _ = memory.Used()
			return answer, err
		})
	// The first 128 KiB of a response do not count towards the memory limit.
	if err != nil || used < 150_000 {
		t.Errorf("an answer of 300 KB took %d bytes, %v", used, err)
	}
	// A response from a remote node reserves additional memory.
	_, err = memory.Unary(t.Context(), nil, nil, func(ctx context.Context, _ any) (any, error) {
		if err := merge.TakeIn(ctx, nil, 2<<20); err != nil {
			t.Error(err)
		}
		_, err := memory.Unary(ctx, nil, nil, func(ctx context.Context, _ any) (any, error) { return nil, merge.TakeIn(ctx, nil, 2<<20) })
		return nil, err
	})
	if !fanout.IsOverload(err) {
		t.Errorf("two answers of 2 MB within 1 MB: %v", err)
	}
}

func TestGetTenantOutlastsOverloadedNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 1, 1, 3)
		r := c.start(t, Options{})
		c.setBefore(failing("TenantStats", 12, routeFault(codes.ResourceExhausted, clusterv1.RouteError_REASON_OVERLOADED)))
		if _, err := (&tenantService{router: r}).GetTenant(t.Context(), &metastorev1.GetTenantRequest{TenantId: "a"}); err != nil {
			t.Error(err)
		}
	})
}
