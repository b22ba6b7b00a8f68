package server

import (
	"context"
	"crypto/sha256"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/zap"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/config"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/disk"
)

var pause = &adminv1.ControlCompactionRequest{Action: nodev1.ControlCompactionRequest_ACTION_PAUSE}

func linesOf(t *testing.T, response *nodev1.ListEventsResponse, err error) string {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	var lines strings.Builder
	for _, e := range response.Events {
		lines.WriteString(e.Line() + "\n")
	}
	return lines.String()
}

// This tests the invariant changes-outlast-a-node: when the router responds, two nodes have the change on their disks.
func TestChangeThroughARouterReachesTheNodes(t *testing.T) {
	first := startProcess(t, testSettings(t, config.CommandServe))
	joined := func(command config.Command) *server {
		settings := testSettings(t, command)
		settings.Join = []string{first.ports.nodeAdvertised}
		s := startProcess(t, settings)
		eventually(t, "a start", func() bool { return s.ready() == nil })
		return s
	}
	second, router := joined(config.CommandNode), joined(config.CommandRouter)
	eventually(t, "two nodes in the router's map", func() bool { return len(router.routerMap().GetNodes()) == 2 })
	set := flag.NewFlagSet("", flag.ContinueOnError)
	c := client.ChangeFlags(set)
	if err := set.Parse([]string{"-addr", router.ports.public.Addr().String(), "-reason", "a test"}); err != nil {
		t.Fatal(err)
	}
	conn, err := c.Dial()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	admin := adminv1.NewAdminServiceClient(conn)
	if _, err := admin.ControlCompaction(t.Context(), pause); err != nil {
		t.Fatal(err)
	}
	for _, node := range []*server{first, second} {
		eventually(t, "the stored change", func() bool {
			stored, _ := os.ReadFile(filepath.Join(node.settings.DataDir, "events", "operator.jsonl"))
			return strings.Contains(string(stored), "compaction pause")
		})
	}
	var lines string
	eventually(t, "the three starts", func() bool {
		response, err := admin.ListEvents(t.Context(), &nodev1.ListEventsRequest{})
		lines = linesOf(t, response, err)
		return strings.Count(lines, "| process | starting: version") == 3
	})
	for text, times := range map[string]int{
		"| operator | compaction pause: from 127.0.0.1": 1, "who " + client.Actor() + ", why a test": 1, "without a shutdown": 0,
		"| layout | the node is part of a cluster now": 1,
	} {
		if strings.Count(lines, text) != times || !strings.Contains(lines, "elected the group's leader: group 2, term") {
			t.Errorf("want %q %d times, and an election:\n%s", text, times, lines)
		}
	}
}

func TestCrashIsAnEvent(t *testing.T) {
	settings := testSettings(t, config.CommandServe)
	if err := os.WriteFile(filepath.Join(settings.DataDir, disk.ProbeFile), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	s := newServer(settings, zap.NewNop())
	s.noteStart()
	response, err := s.history.List(&nodev1.ListEventsRequest{})
	if lines := linesOf(t, response, err); !strings.Contains(lines, "ended without a shutdown") {
		t.Error(lines)
	}
}

func TestOnlyOperatorsSeeWhoChangedWhat(t *testing.T) {
	settings := testSettings(t, config.CommandServe)
	settings.AccessFile = filepath.Join(t.TempDir(), "access.yaml")
	roles := "tokens:\n"
	for _, role := range []string{"read", "write", "operate"} {
		roles += fmt.Sprintf("- {name: %s-user, sha256: %x, roles: [%s]}\n", role, sha256.Sum256([]byte("token-to-"+role)), role)
	}
	if err := os.WriteFile(settings.AccessFile, []byte(roles), 0o600); err != nil {
		t.Fatal(err)
	}
	s := startProcess(t, settings)
	eventually(t, "the start", func() bool { return s.ready() == nil })
	conn := dialTest(t, s.ports.public.Addr().String(), insecure.NewCredentials())
	admin := adminv1.NewAdminServiceClient(conn)
	as := func(role string) context.Context {
		return metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer token-to-"+role)
	}
	if _, err := admin.ControlCompaction(as("operate"), pause); err != nil {
		t.Fatal(err)
	}
	if _, err := admin.ListEvents(as("write"), &nodev1.ListEventsRequest{}); err == nil {
		t.Error("a writer may list events")
	}
	_, err := metastorev1.NewIndexServiceClient(conn).AddBlock(as("read"), &metastorev1.AddBlockRequest{Block: benchBlock(1)})
	if failures := s.router.CallFailures(); err == nil || failures.GetAdds().GetFailed() != 1 {
		t.Errorf("a denied add is not counted: %v, %v", err, failures)
	}
	for _, role := range []string{"read", "operate"} {
		response, err := admin.ListEvents(as(role), &nodev1.ListEventsRequest{})
		lines := linesOf(t, response, err)
		if !strings.Contains(lines, "compaction pause") || strings.Contains(lines, "-user") != (role == "operate") {
			t.Errorf("the role %s sees:\n%s", role, lines)
		}
	}
}
