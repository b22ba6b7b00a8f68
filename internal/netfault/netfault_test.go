package netfault_test

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/skerrydb/skerry/internal/netfault"
)

// TestPlainOfGRPC uses real gRPC errors, because their texts may change between gRPC releases.
func TestPlainOfGRPC(t *testing.T) {
	ended, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ended.Close()
	plain := grpc.NewServer()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go plain.Serve(listener)
	defer plain.Stop()
	web := httptest.NewServer(http.NotFoundHandler())
	defer web.Close()
	certificate := httptest.NewTLSServer(http.NotFoundHandler())
	defer certificate.Close()
	secure := grpc.NewServer(grpc.Creds(credentials.NewTLS(certificate.TLS)))
	secureListener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go secure.Serve(secureListener)
	defer secure.Stop()

	withTLS := credentials.NewTLS(&tls.Config{InsecureSkipVerify: true})
	for _, test := range []struct {
		name, address string
		credentials   credentials.TransportCredentials
		want          string
	}{
		{"nobody", ended.Addr().String(), insecure.NewCredentials(), ended.Addr().String() + ": connection refused"},
		{"no TLS", listener.Addr().String(), withTLS, netfault.NoTLS},
		{"TLS", secureListener.Addr().String(), insecure.NewCredentials(), netfault.Closed},
		{"HTTP", web.Listener.Addr().String(), insecure.NewCredentials(), netfault.NotGRPC},
	} {
		conn, err := grpc.NewClient("passthrough:///"+test.address, grpc.WithTransportCredentials(test.credentials))
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		_, err = healthv1.NewHealthClient(conn).Check(ctx, &healthv1.HealthCheckRequest{})
		cancel()
		conn.Close()
		if err == nil {
			t.Fatalf("%s: no error", test.name)
		}
		if got := netfault.Plain(err.Error()); got != test.want {
			t.Errorf("%s: %q became %q, want %q", test.name, err, got, test.want)
		}
	}
}

func TestPlain(t *testing.T) {
	const refused = `connection error: desc = "transport: Error while dialing: dial tcp 127.0.0.1:0->127.0.0.5:97: connect: connection refused"`
	for text, want := range map[string]string{
		"":                              "",
		"the disk is full":              "the disk is full",
		`connection error: desc = "odd`: `connection error: desc = "odd`,
		"group 1: rpc error: code = Unavailable desc = " + refused + "; later": "group 1: " +
			"127.0.0.5:97: connection refused; later",
		`connection error: desc = "transport: Error while dialing: dial tcp: lookup nowhere: no such host"`: "lookup nowhere: no such host",
		"two: connect to b:9: dial tcp b:9: connect: connection refused; at a:9: " + refused: "two: " +
			"connect to b:9: connection refused; at a:9: 127.0.0.5:97: connection refused",
		`connection error: desc = "transport: Error while dialing: dial tcp [::1]:97: i/o timeout"`:                        "[::1]:97: i/o timeout",
		`connection error: desc = "transport: authentication handshake failed: the server's certificate \"a\" is of yore"`: `the server's certificate "a" is of yore`,
	} {
		if got := netfault.Plain(text); got != want || strings.Contains(got, "desc = \"transport") {
			t.Errorf("%q became %q, want %q", text, got, want)
		}
	}
}
