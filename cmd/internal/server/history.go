package server

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/cmd/internal/base/build"
	"github.com/skerrydb/skerry/cmd/internal/security/access"
	"github.com/skerrydb/skerry/internal/events"
	"github.com/skerrydb/skerry/internal/retry"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/disk"
)

const crashText = "the process ended without a shutdown: it crashed or was killed, or its machine failed"

// noteStart records the start of the process, and a crash of the last one. A node rewrites its disk probe every second
// and removes it when it stops, so the probe shows when a crash happened. The node must not be open yet.
func (s *server) noteStart() {
	if probe, err := os.Stat(filepath.Join(s.settings.DataDir, disk.ProbeFile)); err == nil && s.settings.HasNode() {
		s.crashed = probe.ModTime()
		crash := events.Process.New(events.Crashed, crashText, nil)
		crash.At = s.crashed.UnixNano()
		s.history.Add(crash)
	}
	// This is no log line, so that a refused start prints only its reason.
	start := events.Process.New(events.Started, "starting", nil)
	start.Fields["version"] = build.Read().Version
	s.history.Add(start)
}

// startHistory stores the events of a node on its disk, and those of a router on the nodes.
func (s *server) startHistory() {
	if s.node != nil {
		s.background.Go(s.adoptChanges)
	} else {
		s.history.Forward("router "+s.ports.advertised(), s.router.RecordEvent)
	}
	s.background.Go(func() { s.history.Run(s.streams) })
}

// adoptChanges copies the changes that the node has missed, soon after its start and then every ten minutes.
func (s *server) adoptChanges() {
	list := func(request *nodev1.ListEventsRequest) (*nodev1.ListEventsResponse, error) {
		return s.router.ListEvents(s.streams, request)
	}
	for pause := 10 * time.Second; retry.Pause(s.streams, pause); {
		if s.history.Adopt(list) == nil {
			pause = 10 * time.Minute
		}
	}
}

// flushHistory stores the last events before an exit without a shutdown. It gives up if the disk hangs.
func (s *server) flushHistory() {
	flushed := make(chan error, 1)
	go func() { flushed <- s.history.Flush(true) }()
	select {
	case <-flushed:
	case <-time.After(time.Second):
	}
}

// recordAction stores an operator's change on all nodes, or else later.
func (s *server) recordAction(e *nodev1.Event) {
	s.history.Complete(e)
	if e.Kind != string(events.Operator) || s.router.RecordEvent(e) != nil {
		s.history.Add(proto.CloneOf(e)) // Calls to slow nodes may still read the event.
	}
}

// redactEvents is an interceptor that shows who changed what, and why, only to those who may make changes too.
func (s *server) redactEvents(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	response, err := next(ctx, request)
	if listed, ok := response.(*nodev1.ListEventsResponse); ok && s.security.rolesEnabled() {
		if caller, _ := access.FromContext(ctx); caller.Roles&(access.Operate|access.Node) == 0 {
			events.Redact(listed.GetEvents())
		}
	}
	return response, err
}
