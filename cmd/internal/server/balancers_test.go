package server

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/credentials/insecure"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/skerrydb/skerry/cmd/internal/config"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// A process tolerates the checks and pings of balancers and meshes. During the shutdown delay all its probes fail, but it serves calls.
func TestBehindABalancer(t *testing.T) {
	settings := testSettings(t, config.CommandServe)
	settings.AdminAddress, settings.ShutdownDelay = "127.0.0.1:0", time.Hour
	s := newServer(settings, zap.NewNop())
	failed, ended := make(chan error, 8), make(chan error)
	if err := s.start(t.Context(), failed); err != nil {
		t.Fatal(errors.Join(err, s.stop()))
	}
	told, tell := context.WithCancel(t.Context())
	go func() { ended <- s.serve(told, io.Discard, failed) }()
	defer func() {
		failed <- nil // ends the delay
		if err := errors.Join(<-ended, s.stop()); err != nil {
			t.Error(err)
		}
	}()
	wantProbe := func(path string, want int) {
		for _, method := range []string{http.MethodGet, http.MethodHead, http.MethodOptions} {
			request, _ := http.NewRequest(method, "http://"+s.ports.http.Addr().String()+path, nil)
			response, err := http.DefaultClient.Do(request)
			if err != nil {
				t.Fatal(err)
			}
			response.Body.Close()
			if response.StatusCode != want {
				t.Errorf("%s %s: status %d, want %d", method, path, response.StatusCode, want)
			}
		}
	}
	awaitHealth := func(want healthv1.HealthCheckResponse_ServingStatus) {
		for _, a := range s.apis {
			health := healthv1.NewHealthClient(dialTest(t, a.listener.Addr().String(), insecure.NewCredentials()))
			eventually(t, a.name+" to be "+want.String(), func() bool {
				response, err := health.Check(t.Context(), &healthv1.HealthCheckRequest{})
				return err == nil && response.GetStatus() == want
			})
		}
	}
	awaitHealth(healthv1.HealthCheckResponse_SERVING)
	wantProbe("/readyz", http.StatusOK)
	for _, a := range s.apis {
		if err := pingOften(a.listener.Addr().String()); err != nil {
			t.Errorf("%s: %v", a.name, err)
		}
	}

	tell()
	awaitHealth(healthv1.HealthCheckResponse_NOT_SERVING)
	wantProbe("/readyz", http.StatusServiceUnavailable)
	wantProbe("/ready", http.StatusServiceUnavailable)
	wantProbe("/healthz", http.StatusOK)
	index := metastorev1.NewIndexServiceClient(dialTest(t, s.ports.public.Addr().String(), insecure.NewCredentials()))
	if _, err := index.AddBlock(t.Context(), &metastorev1.AddBlockRequest{Block: benchBlock(1)}); err != nil {
		t.Error(err)
	}
}

// pingOften sends HTTP/2 pings on an idle connection, each after the response to the last. gRPC's own client pings every 10 s at most.
func pingOften(address string) error {
	const (
		settingsFrame    = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
		pingFrame        = "\x00\x00\x08\x06\x00\x00\x00\x00\x0012345678"
		typePing, goAway = 6, 7
	)
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = io.WriteString(conn, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"+settingsFrame+pingFrame)
	for pings := 0; pings < 20 && err == nil; {
		var header [9]byte
		var payload strings.Builder
		if _, err := io.ReadFull(conn, header[:]); err != nil {
			return err
		}
		_, err = io.CopyN(&payload, conn, int64(header[1])<<8|int64(header[2]))
		switch header[3] {
		case goAway:
			return errors.New("the server closes the connection: " + payload.String())
		case typePing:
			pings++
			_, err = io.WriteString(conn, pingFrame)
		}
	}
	return err
}
