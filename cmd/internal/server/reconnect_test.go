package server

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/skerrydb/skerry/cmd/internal/config"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// An unready process asks its clients to reconnect, but ends no call, and still serves those that come back.
func TestUnreadyProcessAsksClientsToReconnect(t *testing.T) {
	s := startProcess(t, testSettings(t, config.CommandServe))
	conn := dialTest(t, s.ports.public.Addr().String(), insecure.NewCredentials())
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	eventually(t, "the process to report that it is ready", func() bool {
		health, err := s.health.Check(ctx, &healthv1.HealthCheckRequest{})
		return err == nil && health.GetStatus() == healthv1.HealthCheckResponse_SERVING
	})
	watch, err := healthv1.NewHealthClient(conn).Watch(ctx, &healthv1.HealthCheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	await := func(want healthv1.HealthCheckResponse_ServingStatus) {
		t.Helper()
		if health, err := watch.Recv(); err != nil || health.GetStatus() != want {
			t.Fatalf("the watch reports %v, %v; want %v", health, err, want)
		}
	}
	await(healthv1.HealthCheckResponse_SERVING)

	s.setPhase("cut off")
	await(healthv1.HealthCheckResponse_NOT_SERVING)
	if !conn.WaitForStateChange(ctx, connectivity.Ready) {
		t.Fatal("the client keeps its connection")
	}
	if _, err := adminv1.NewAdminServiceClient(conn).Status(ctx, &adminv1.StatusRequest{}); err != nil {
		t.Errorf("commands do not reach the unready process: %v", err)
	}
	s.setPhase("")
	await(healthv1.HealthCheckResponse_SERVING) // The call on the old connection has gone on.
	if _, err := metastorev1.NewIndexServiceClient(conn).AddBlock(ctx, &metastorev1.AddBlockRequest{Block: benchBlock(1)}); err != nil {
		t.Error(err)
	}
}

// If no router is better, clients reconnect only once a minute. A later trouble is dealt with quickly again.
func TestReconnectsCauseNoStorm(t *testing.T) {
	var r reconnects
	now := time.Unix(1_700_000_000, 0)
	count := func(lasting time.Duration) (asked int) {
		for end := now.Add(lasting); now.Before(end); now = now.Add(lookInterval) {
			if r.due(now) {
				asked++
			}
		}
		return asked
	}
	for range 2 {
		if asked := count(time.Minute); asked != 12 {
			t.Errorf("clients were asked %d times in the first minute", asked)
		}
		if asked := count(time.Hour); asked > 61 {
			t.Errorf("clients were asked %d times in the next hour", asked)
		}
		now = now.Add(2 * time.Minute)
	}
}
