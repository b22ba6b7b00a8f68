package pagetest

import (
	"fmt"
	"slices"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/proto/raftnode"
)

// Pyroscope's own page of nodes is built from NodeInfo.
func TestPyroscopeSeesOneLeader(t *testing.T) {
	t.Parallel()
	first := start(t, config.CommandServe)
	first.await("/", "1 of 1")
	all := []*process{first, start(t, config.CommandNode, "-join", first.nodeAddress), start(t, config.CommandRouter, "-join", first.nodeAddress)}
	first.until("one leader that all processes name", func() (string, bool) {
		var leaders, named []string
		for _, p := range all {
			info := must(raftnode.NewRaftNodeServiceClient(p.conn).NodeInfo(t.Context(), &raftnode.NodeInfoRequest{})).GetNode()
			named = append(named, info.GetLeaderId())
			if info.GetState() == "Leader" {
				leaders = append(leaders, info.GetServerId())
			}
		}
		return fmt.Sprint(leaders, named), slices.Equal(leaders, slices.Compact(slices.Clone(named))) && len(leaders) == 1
	})
}
