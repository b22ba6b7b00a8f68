package connections_test

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/skerrydb/skerry/cmd/internal/server/connections"
)

// patience is a timeout far longer than any step of these tests.
const patience = time.Minute

func bound(t *testing.T, options connections.Options) (*connections.Listener, *prometheus.Registry) {
	t.Helper()
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { inner.Close() })
	registry := prometheus.NewRegistry()
	metrics, err := connections.NewMetrics(registry)
	if err != nil {
		t.Fatal(err)
	}
	return connections.Bound(inner, options, zap.NewNop(), metrics), registry
}

// value returns the value of a metric that has a single series.
func value(t *testing.T, registry *prometheus.Registry, name string) float64 {
	t.Helper()
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		if family.GetName() == name {
			return family.GetMetric()[0].GetGauge().GetValue() + family.GetMetric()[0].GetCounter().GetValue()
		}
	}
	t.Fatalf("there is no metric %s", name)
	return 0
}

// dial opens a connection that never sends anything.
func dial(t *testing.T, address net.Addr) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", address.String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// closed waits until the other side has closed a connection.
func closed(t *testing.T, c net.Conn) {
	t.Helper()
	if err := c.SetReadDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.Copy(io.Discard, c); err != nil {
		if late, ok := err.(net.Error); ok && late.Timeout() {
			t.Fatal("the connection is not closed")
		}
	}
}

// A gRPC connection with a call is kept, and an idle one is evicted. That also works with TLS, which wraps the listener's connections.
func TestIdleGiveWay(t *testing.T) {
	example := httptest.NewTLSServer(http.NotFoundHandler())
	defer example.Close()
	pair := example.TLS.Certificates[0]
	for name, secured := range map[string]struct {
		server []grpc.ServerOption
		client credentials.TransportCredentials
	}{
		"plain": {nil, insecure.NewCredentials()},
		"TLS": {
			[]grpc.ServerOption{grpc.Creds(credentials.NewServerTLSFromCert(&pair))},
			credentials.NewTLS(&tls.Config{InsecureSkipVerify: true}),
		},
	} {
		t.Run(name, func(t *testing.T) {
			listener, registry := bound(t, connections.Options{Port: "test", Max: 2, IdleLeast: time.Nanosecond, Unacked: time.Minute})
			server := grpc.NewServer(append(listener.ServerOptions(), secured.server...)...)
			healthv1.RegisterHealthServer(server, health.NewServer())
			go server.Serve(listener)
			defer server.Stop()

			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			client := func() healthv1.HealthClient {
				c, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(secured.client))
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { c.Close() })
				return healthv1.NewHealthClient(c)
			}
			watch, err := client().Watch(ctx, &healthv1.HealthCheckRequest{})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := watch.Recv(); err != nil {
				t.Fatal(err)
			}
			for range 3 { // each new connection evicts the previous one, never the watcher's
				silent := dial(t, listener.Addr())
				if _, err := client().Check(ctx, &healthv1.HealthCheckRequest{}); err != nil {
					t.Fatal(err)
				}
				closed(t, silent)
			}
			other, err := client().Watch(ctx, &healthv1.HealthCheckRequest{})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := other.Recv(); err != nil {
				t.Fatal(err)
			}
			closed(t, dial(t, listener.Addr())) // both connections are busy
			if n := value(t, registry, "skerry_connections_turned_away_total"); n != 1 {
				t.Errorf("%v connections were turned away, want 1", n)
			}
			if n := value(t, registry, "skerry_connections_open"); n != 2 {
				t.Errorf("%v connections are open, want 2", n)
			}
			server.Stop()
			if _, err := watch.Recv(); err == nil {
				t.Error("the watcher goes on without a server")
			}
			if n := value(t, registry, "skerry_connections_open"); n != 0 {
				t.Errorf("%v connections are open after the end", n)
			}
		})
	}
}

// A port that is full of idle connections still serves probes, and does not cut off a request in progress.
func TestHTTPStaysReachable(t *testing.T) {
	listener, _ := bound(t, connections.Options{Port: "test", Max: 3, IdleLeast: time.Nanosecond})
	begun, end := make(chan struct{}), make(chan struct{})
	mux := http.NewServeMux()
	mux.HandleFunc("/long", func(http.ResponseWriter, *http.Request) { close(begun); <-end })
	mux.HandleFunc("/readyz", func(http.ResponseWriter, *http.Request) {})
	server := &http.Server{Handler: mux, ConnState: listener.ConnState}
	go server.Serve(listener)
	defer server.Close()

	get := func(path string) error {
		client := http.Client{Timeout: patience, Transport: &http.Transport{}}
		defer client.CloseIdleConnections()
		response, err := client.Get("http://" + listener.Addr().String() + path)
		if err == nil {
			err = response.Body.Close()
		}
		return err
	}
	long := make(chan error, 1)
	go func() { long <- get("/long") }()
	<-begun
	for range 10 {
		dial(t, listener.Addr())
	}
	if err := get("/readyz"); err != nil {
		t.Error(err)
	}
	close(end)
	if err := <-long; err != nil {
		t.Errorf("the request under way: %v", err)
	}
}

// A newly opened connection is not evicted.
func TestYoungOnesStay(t *testing.T) {
	listener, registry := bound(t, connections.Options{Port: "test", Max: 1, IdleLeast: time.Hour})
	server := &http.Server{ConnState: listener.ConnState, Handler: http.NotFoundHandler()}
	go server.Serve(listener)
	defer server.Close()
	first := dial(t, listener.Addr())
	closed(t, dial(t, listener.Addr()))
	if _, err := io.WriteString(first, "GET / HTTP/1.0\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	if answer, err := io.ReadAll(first); err != nil || len(answer) == 0 {
		t.Errorf("the first connection got %q, %v", answer, err)
	}
	if n := value(t, registry, "skerry_connections_displaced_total"); n != 0 {
		t.Errorf("%v connections gave way, want none", n)
	}
}

func TestSharesLeaveRoom(t *testing.T) {
	for _, files := range []int{256, 1024, 20_000, 1 << 20} {
		for _, public := range []int{0, 10, 1 << 20} {
			s := connections.Divide(files, public)
			sum := s.Public + s.Node + s.Admin + s.HTTP + s.Raft
			if public == 0 && sum+s.Tables > files*3/4 || sum >= files {
				t.Errorf("%d files, %d connections wanted: %+v leaves too little", files, public, s)
			}
			if public == 10 && s.Public != 10 {
				t.Errorf("%d files: %d connections, want the 10 that were set", files, s.Public)
			}
		}
	}
}
