package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/pprof"
	"os"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/cmd/internal/base/build"
	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/security/redact"
	"github.com/skerrydb/skerry/cmd/internal/server/statuspage"
)

// serveHTTP starts the HTTP endpoints. They start early, so that operators can inspect a process that is still starting.
func (s *server) serveHTTP(failed chan<- error) error {
	bounded := s.bounded(s.ports.http)
	listener, err := s.security.httpListener(bounded)
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", s.servePage)
	for _, path := range statuspage.Paths() {
		mux.HandleFunc("GET "+path, s.servePage)
	}
	for _, method := range []string{"GET", "OPTIONS"} { // HAProxy checks with OPTIONS by default
		// Liveness only shows that the process responds. It never depends on groups or peers.
		mux.HandleFunc(method+" /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
		mux.HandleFunc(method+" /readyz", s.readyz)
		mux.HandleFunc(method+" /ready", s.readyz) // Pyroscope's name
	}
	mux.Handle("GET /metrics", s.metricsHandler())
	mux.HandleFunc("GET /buildinfo", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		encoder := json.NewEncoder(w)
		encoder.SetIndent("", "  ")
		if err := encoder.Encode(build.Read()); err != nil {
			s.log.Debug("writing build info failed", zap.Error(err))
		}
	})
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/cmdline", commandLine)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	s.http = &http.Server{
		Handler: withBodyTimeout(statuspage.Below(s.settings.PathPrefix, s.security.gate.HTTP(mux, statuspage.Paths()...))), ConnState: bounded.ConnState,
		// The write timeout does not cut off long profiles, because pprof extends it by the duration of the requested profile.
		ReadHeaderTimeout: httpReadTimeout, WriteTimeout: time.Minute, IdleTimeout: 2 * time.Minute,
	}
	if s.security.certs != nil {
		s.http.ErrorLog = s.security.certs.HTTPErrorLog()
	}
	go func() {
		if err := s.http.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			failed <- fmt.Errorf("serve HTTP: %w", err)
		}
	}()
	return nil
}

// httpReadTimeout is the timeout for reading a request's headers, and for reading its body.
const httpReadTimeout = 10 * time.Second

// withBodyTimeout sets a read deadline on requests that have a body, because the server waits for the announced body before it
// responds. Other requests get no deadline, because it would cut off long pprof profiles.
func withBodyTimeout(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 {
			// This fails only in tests that have no real connection.
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(httpReadTimeout))
		}
		next.ServeHTTP(w, r)
	})
}

// commandLine responds like pprof.Cmdline, but redacts secrets that were given as flags.
func commandLine(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	fmt.Fprint(w, strings.Join(redact.Args(os.Args), "\x00"))
}

// readyz responds with 200, "ready" and any warnings if the process can serve, and otherwise with 503 and the reason. It checks only
// this process, so peers that are down do not make it unready.
func (s *server) readyz(w http.ResponseWriter, _ *http.Request) {
	if err := s.probe(); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ready")
	if s.incomplete() {
		fmt.Fprintln(w, operation.IncompleteText)
	}
	if s.node == nil {
		return
	}
	if fault := s.node.ClockFault(); fault != nil {
		fmt.Fprintln(w, fault)
	}
}
