package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/skerrydb/skerry/internal/harness/subprocess"
)

// Each server has four ports from its first one on: for gRPC, HTTP, Raft and other nodes.
const skerryPort, earlierPort, pyroscopePort = 24090, 24094, 24098

const startTimeout = 15 * time.Minute

// server is a single metastore process.
type server struct {
	subprocess.Process
	// dir holds the index, the Raft log and the snapshots, but neither the bucket nor the process's log.
	dir string
	// contents is the result file that records which blocks the server has.
	contents string
	// grpc, http, raft and node are its addresses.
	grpc, http, raft, node string
	// firstRate is the rate at which the search for the highest throughput starts.
	firstRate float64
	// fixedWait is how long the server delays its readiness. Restart times exclude it, because it would flatter Skerry.
	fixedWait time.Duration
}

// target returns the flags by which skerry bench finds the running server.
func (srv *server) target() string {
	return fmt.Sprintf("-target %s=%s -pid %[1]s=%[3]d", srv.Name, srv.grpc, srv.PID())
}

// workload names the loaded blocks, for directories and transcripts.
func (s *session) workload() string {
	if s.releases == 0 {
		return strconv.Itoa(s.blocks)
	}
	return fmt.Sprintf("%d-%d-releases", s.blocks, s.releases)
}

func (s *session) newServer(name, path string, port int) *server {
	dir := s.workload() + "/" + name
	address := func(n int) string { return net.JoinHostPort(s.host, strconv.Itoa(port+n)) }
	return &server{
		Process: subprocess.Process{Name: name, Path: path, LogPath: dir + ".log"},
		dir:     dir, contents: dir + ".json",
		grpc: address(0), http: address(1), raft: address(2), node: address(3),
	}
}

func (s *session) newSkerry(name, path string, port int) *server {
	srv := s.newServer(name, path, port)
	srv.firstRate = s.skerryRate
	srv.ReadyURL = "http://" + srv.http + "/readyz"
	srv.Args = []string{
		"serve", "-data-dir=" + srv.dir, "-storage.filesystem.dir=" + srv.dir + "-bucket",
		"-grpc.address=" + srv.grpc, "-http.address=" + srv.http, "-raft.address=" + srv.raft, "-node.address=" + srv.node,
	}
	return srv
}

func (s *session) newPyroscope() *server {
	srv := s.newServer("pyroscope", s.pyroscope, pyroscopePort)
	srv.firstRate = s.pyroscopeRate
	srv.fixedWait = 15 * time.Second
	srv.ReadyURL = "http://" + srv.http + "/ready"
	raft := srv.raft
	srv.Args = []string{
		"-target=metastore", "-architecture.storage=v2",
		"-usage-stats.enabled=false", "-self-profiling.disable-push", "-tracing.enabled=false",
		// This is the default. With a short wait, Pyroscope reports ready before it has applied the end of its log.
		"-metastore.min-ready-duration=" + srv.fixedWait.String(),
		"-storage.backend=filesystem", "-storage.filesystem.dir=" + srv.dir + "-bucket",
		"-metastore.data-dir=" + srv.dir + "/data", "-metastore.raft.dir=" + srv.dir + "/raft",
		"-metastore.raft.snapshots-dir=" + srv.dir + "/raft",
		"-server.grpc-listen-address=" + s.host, "-server.grpc-listen-port=" + strconv.Itoa(pyroscopePort),
		"-server.http-listen-address=" + s.host, "-server.http-listen-port=" + strconv.Itoa(pyroscopePort+1),
		"-metastore.raft.bind-address=" + raft, "-metastore.raft.advertise-address=" + raft,
		"-metastore.raft.server-id=" + raft, "-metastore.address=" + srv.grpc + "/" + raft,
	}
	return srv
}

func (s *session) servers() []*server {
	var servers []*server
	if s.pyroscope != "" {
		servers = append(servers, s.newPyroscope())
	}
	if s.earlier != "" {
		servers = append(servers, s.newSkerry("earlier", s.earlier, earlierPort))
	}
	return append(servers, s.newSkerry("skerry", s.skerry, skerryPort))
}

// start starts a server, and returns the time until it was ready. After an error the server is not running.
func (s *session) start(ctx context.Context, srv *server) (time.Duration, error) {
	// Another metastore on these ports would pass for this one, and receive the benchmark's blocks.
	for _, address := range []string{srv.grpc, srv.http} {
		listener, err := net.Listen("tcp", address)
		if err != nil {
			return 0, fmt.Errorf("%w: choose another -host", err)
		}
		if err := listener.Close(); err != nil {
			return 0, err
		}
	}
	if srv.Lives() == 0 {
		if err := s.introduce(ctx, srv); err != nil {
			return 0, err
		}
	}
	began := time.Now()
	if err := srv.Start(); err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := srv.AwaitReady(ctx); err != nil {
		return 0, errors.Join(err, srv.Kill())
	}
	return time.Since(began) - srv.fixedWait, nil
}

// introduce prepares a server's first start in this run, and prints its command and its version.
func (s *session) introduce(ctx context.Context, srv *server) error {
	_, started := os.Stat(srv.dir)
	if _, loaded := os.Stat(srv.dir + ".cpu"); started == nil && loaded != nil {
		return fmt.Errorf("the load of %s was interrupted: remove %s", srv.Name, filepath.Join(s.dir, srv.dir))
	}
	version, err := versionOf(ctx, srv.Path)
	fmt.Fprintf(s.out, "\n$ %s %s &\nversion: %s\n", srv.Name, strings.Join(srv.Args, " "), version)
	return errors.Join(err, os.MkdirAll(filepath.Dir(srv.dir), 0o755))
}

// with starts a server, calls use once the server is ready, and then ends it with SIGKILL. It returns the time of the start.
func (s *session) with(ctx context.Context, srv *server, use func() error) (time.Duration, error) {
	ready, err := s.start(ctx, srv)
	if err != nil {
		return 0, err
	}
	err = use()
	return ready, errors.Join(err, srv.Kill())
}
