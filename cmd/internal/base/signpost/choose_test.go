package signpost

import (
	"context"
	"crypto/tls"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/security/certs/certstest"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
)

// refusing returns an address at which nothing listens any more.
func refusing(t *testing.T) string {
	p := listen(t, Identity{}, servesAdmin)
	p.Stop()
	return p.address
}

// hanging returns an address that accepts connections and never responds, like a stopped process.
func hanging(t *testing.T) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	return listener.Addr().String()
}

func notReady(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if _, ok := request.(*healthv1.HealthCheckRequest); ok {
		return &healthv1.HealthCheckResponse{Status: healthv1.HealthCheckResponse_NOT_SERVING}, nil
	}
	return next(ctx, request)
}

// callerOfList is like caller, for several addresses. Each call has a timeout, as in a command.
func callerOfList(t *testing.T, security grpc.DialOption, addresses ...string) func() (string, error) {
	conn, err := Dial(strings.Join(addresses, ","), security)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return func() (string, error) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		response, err := adminv1.NewAdminServiceClient(conn).Status(ctx, &adminv1.StatusRequest{})
		return response.GetVersion(), err
	}
}

func TestAnAddressThatWorksIsChosen(t *testing.T) {
	t.Parallel()
	ready := listen(t, Identity{}, servesAdmin).address
	starting := listen(t, Identity{}, servesAdmin, grpc.ChainUnaryInterceptor(notReady)).address
	for name, addresses := range map[string][]string{
		"refused":       {refusing(t), ready},
		"hanging":       {hanging(t), ready},
		"not ready":     {starting, ready},
		"none is ready": {hanging(t), refusing(t), starting},
	} {
		if got, err := callerOfList(t, plain, addresses...)(); got != addresses[len(addresses)-1] {
			t.Errorf("%s: %q of %v has responded: %v", name, got, addresses, err)
		}
	}
}

func TestTheErrorNamesAllAddresses(t *testing.T) {
	t.Parallel()
	refused, hung := refusing(t), hanging(t)
	_, err := callerOfList(t, plain, refused, hung)()
	for _, want := range []string{NoneWorks, refused + ": ", "connection refused", hung + ": no response"} {
		if status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestACallIsNeverSentTwice(t *testing.T) {
	t.Parallel()
	for _, fault := range []string{"dies", "hangs"} {
		var received atomic.Int32
		var ports [2]*port
		for i := range ports {
			failsOnce := func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
				_, isCall := request.(*adminv1.StatusRequest)
				if !isCall || received.Add(1) > 1 {
					return next(ctx, request)
				}
				if fault == "dies" {
					go ports[i].Stop()
				}
				<-ctx.Done()
				go ports[i].Stop()
				return nil, ctx.Err()
			}
			ports[i] = listen(t, Identity{}, servesAdmin, grpc.ChainUnaryInterceptor(failsOnce))
		}
		call := callerOfList(t, plain, ports[0].address, ports[1].address)
		if _, err := call(); err == nil || received.Load() != 1 {
			t.Errorf("a server %s: the call arrived %d times: %v", fault, received.Load(), err)
		}
		// The client may learn only from the next call that the connection is broken.
		if _, err := call(); err != nil {
			if _, err := call(); err != nil {
				t.Errorf("a server %s: the other one is not used for later calls: %v", fault, err)
			}
		}
	}
}

func TestEachAddressIsVerifiedByItsOwnName(t *testing.T) {
	t.Parallel()
	ca := certstest.NewCA(t)
	named := ca.Issue(t, certstest.Leaf{CommonName: "named", DNSNames: []string{"localhost"}}).TLS(t)
	p := listen(t, Identity{}, servesAdmin, grpc.Creds(credentials.NewTLS(&tls.Config{Certificates: []tls.Certificate{named}})))
	secured := grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{RootCAs: ca.Pool()}))
	_, closed, _ := net.SplitHostPort(refusing(t))
	if _, err := callerOfList(t, secured, "localhost:"+closed, p.address)(); err == nil || p.calls.Load() > 0 {
		t.Errorf("the certificate was accepted for the name of another address: %v", err)
	}
	if _, err := callerOfList(t, secured, refusing(t), "localhost:"+portOf(p))(); err != nil {
		t.Errorf("the certificate was refused for its own name: %v", err)
	}
}
