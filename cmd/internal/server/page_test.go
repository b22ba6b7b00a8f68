package server

import (
	"context"
	"testing"

	"google.golang.org/grpc"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// TestPageCannotChangeAnything tests the invariant page-is-read-only.
func TestPageCannotChangeAnything(t *testing.T) {
	for method, want := range map[string]bool{
		adminv1.AdminService_GetActivity_FullMethodName:       true,
		adminv1.AdminService_Operate_FullMethodName:           false,
		metastorev1.IndexService_AddBlock_FullMethodName:      false,
		metastorev1.TenantService_DeleteTenant_FullMethodName: false,
	} {
		called := false
		_, err := onlyReads(t.Context(), nil, &grpc.UnaryServerInfo{FullMethod: method}, func(context.Context, any) (any, error) {
			called = true
			return nil, nil
		})
		if called != want || (err == nil) != want {
			t.Errorf("%s: called is %t, with the error %v", method, called, err)
		}
	}
}
