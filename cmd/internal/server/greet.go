package server

import (
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/internal/shell"
)

// dialable turns the address of a listener on all interfaces into one that can
// be called from this machine.
func dialable(address net.Addr) string {
	tcp, ok := address.(*net.TCPAddr)
	if !ok || !tcp.IP.IsUnspecified() {
		return address.String()
	}
	return net.JoinHostPort("127.0.0.1", fmt.Sprint(tcp.Port))
}

// greet prints the addresses that the process listens on. skerry serve prints them later, in greetReady.
func (s *server) greet(w io.Writer) error {
	if s.settings.Command == config.CommandServe {
		return nil
	}
	title := "Skerry router.\n\n"
	if s.node != nil {
		title = fmt.Sprintf("Skerry node %s.\n\n", s.node.ID())
	}
	listeners, err := s.listeners()
	if err == nil {
		_, err = io.WriteString(w, title+listeners+"\n")
	}
	if err != nil || s.node == nil || s.node.ClusterID() != "" {
		return err
	}
	advice := "This node has no cluster yet. To join an existing cluster, restart the node with -join.\nTo create a cluster"
	if len(s.settings.Join) > 0 {
		advice = fmt.Sprintf("This node has no cluster yet and is trying to join one at %s.\nIf no cluster exists",
			&listing{s.settings.Join})
	}
	_, err = fmt.Fprintf(w, `%s, run this command once, with the addresses of its first nodes (1, 3 or 5):

  %s,...

`, advice, shell.Command("init -nodes ?", s.ports.nodeAdvertised))
	return err
}

// greetReady prints that the process is ready, and suggests commands to try.
func (s *server) greetReady(w io.Writer) error {
	if s.settings.Command != config.CommandServe {
		_, err := fmt.Fprintf(w, "Ready.\n")
		return err
	}
	listeners, err := s.listeners()
	if err != nil {
		return err
	}
	next := shell.Complete(`  skerry status
  skerry block add BLOCKS.pb
  skerry query '{}' --tenant TENANT --from -1h --to now`, shell.Given{"addr": dialable(s.ports.public.Addr())}, s.commands)
	_, err = fmt.Fprintf(w, `Skerry is ready: %d data groups and the directory group on node %s.

%s
Try next:

%s

Stop with Ctrl-C; the data is kept for the next start.
`, len(s.router.Maps().Map().Proto().GetGroups())-1, s.node.ID(), listeners, next)
	return err
}

// listeners formats the process's ports and folders, one on each line.
func (s *server) listeners() (string, error) {
	var lines strings.Builder
	line := func(what, format string, args ...any) {
		fmt.Fprintf(&lines, "  %-19s "+format+"\n", append([]any{what}, args...)...)
	}
	if s.ports.public != nil {
		line("metastore.v1 gRPC", "%s   (Pyroscope: -metastore.address=%s)", s.ports.public.Addr(), dialable(s.ports.public.Addr()))
	}
	if s.ports.node != nil {
		line("node and admin gRPC", "%s   (others: %s)", s.ports.node.Addr(),
			shell.Command("node -join ? -config.file FILE", s.ports.nodeAdvertised))
	}
	if s.ports.admin != nil {
		line("admin gRPC", "%s", s.ports.admin.Addr())
	}
	line("HTTP", "%s://%s   (status page; /healthz /readyz /metrics /buildinfo /debug/pprof/)", s.security.httpScheme(), dialable(s.ports.http.Addr()))
	if s.node == nil {
		return lines.String(), nil
	}
	data, err := filepath.Abs(s.settings.DataDir)
	if err != nil {
		return "", err
	}
	line("Raft", "%s", s.settings.RaftAddress)
	line("data", "%s", data)
	if s.objects == nil {
		line("objects", "none   (for benchmarks and drills: do not connect Pyroscope)")
	} else {
		line("objects", "%s", s.objects)
	}
	return lines.String(), nil
}
