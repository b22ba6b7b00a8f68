package completion

import (
	"context"
	"flag"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

const (
	// completionTimeout is short, because a user is waiting at the prompt.
	completionTimeout = time.Second
	// If more than completionNamesMax names match, none is offered until the user types more letters.
	completionNamesMax = 10_000
)

// inCluster completes the names of tenants, nodes, groups, ranges and operations. It returns nothing if the cluster does not
// respond in time.
func (c *completer) inCluster(placeholder, word string) []candidate {
	var names func(*client.Client, *grpc.ClientConn, context.Context, string) []candidate
	switch placeholder {
	case "TENANT":
		names = tenantNames
	case "NODE":
		names = nodeNames
	case "GROUP":
		names = groupNames
	case "RANGE":
		names = rangeNames
	case "OPERATION":
		names = moveNames
	}
	if names == nil || c.set.Lookup("addr") == nil {
		return nil
	}
	client := clientLike(c.set)
	conn, err := client.Dial()
	if err != nil {
		return nil
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(c.ctx, completionTimeout)
	defer cancel()
	all := names(client, conn, ctx, word)
	if len(all) > completionNamesMax {
		return nil
	}
	return all
}

// clientLike makes the client that a command with these flags would use.
func clientLike(set *flag.FlagSet) *client.Client {
	own := flags.New("completion")
	c := client.Flags(own)
	own.VisitAll(func(f *flag.Flag) {
		if given := set.Lookup(f.Name); given != nil && f.Name != "o" {
			_ = f.Value.Set(given.Value.String()) // cannot fail: the command's flag of this name has accepted the value
		}
	})
	return c
}

func tenantNames(c *client.Client, conn *grpc.ClientConn, ctx context.Context, word string) []candidate {
	answer, err := client.Call(ctx, c, metastorev1.NewTenantServiceClient(conn).GetTenants, &metastorev1.GetTenantsRequest{})
	if err != nil {
		return nil
	}
	return shown(beginning(plain(answer.GetTenantIds()), word))
}

// nodeNames completes node ids, or node addresses if no id matches the word.
func nodeNames(c *client.Client, conn *grpc.ClientConn, ctx context.Context, word string) []candidate {
	state, err := clusterstate.Ask(ctx, c, conn)
	if err != nil {
		return nil
	}
	var ids, addresses []candidate
	short := state.Shortener()
	for _, node := range state.GetMap().GetNodes() {
		if node.GetState() == clusterv1.NodeState_NODE_STATE_REMOVED {
			continue
		}
		id := short(node.GetNodeId())
		if strings.HasPrefix(node.GetNodeId(), word) && len(word) > len(id) {
			id = node.GetNodeId()
		}
		ids = append(ids, candidate{id, strings.TrimSpace(node.GetApiAddress() + " " + node.GetZone())})
		addresses = append(addresses, candidate{node.GetApiAddress(), strings.TrimSpace(id + " " + node.GetZone())})
	}
	ids = beginning(ids, word)
	if len(ids) > 0 {
		return shown(ids)
	}
	return shown(beginning(addresses, word))
}

func groupNames(c *client.Client, conn *grpc.ClientConn, ctx context.Context, word string) []candidate {
	state, err := clusterstate.Ask(ctx, c, conn)
	if err != nil {
		return nil
	}
	var all []candidate
	for _, group := range state.GetMap().GetGroups() {
		about := "no leader known"
		if node := state.Node(state.Leader(group.GetGroupId()).Node); node != nil {
			about = "led by " + node.GetApiAddress()
		}
		all = append(all, candidate{strconv.FormatUint(group.GetGroupId(), 10), about})
	}
	return shown(beginning(all, word))
}

func rangeNames(c *client.Client, conn *grpc.ClientConn, ctx context.Context, word string) []candidate {
	state, err := clusterstate.Ask(ctx, c, conn)
	if err != nil {
		return nil
	}
	var all []candidate
	for _, r := range state.GetMap().GetRanges() {
		all = append(all, candidate{strconv.FormatUint(r.GetRangeId(), 10), fmt.Sprintf("of group %d", r.GetGroupId())})
	}
	return shown(beginning(all, word))
}

// moveNames completes the ids of running moves, which are the operations that can be paused, resumed and cancelled.
func moveNames(c *client.Client, conn *grpc.ClientConn, ctx context.Context, word string) []candidate {
	state, err := clusterstate.Ask(ctx, c, conn)
	if err != nil {
		return nil
	}
	var all []candidate
	for _, o := range state.GetOperations() {
		if o.GetKind() == clusterv1.Operation_KIND_MOVE && o.GetState() == clusterv1.Operation_STATE_RUNNING {
			all = append(all, candidate{strconv.FormatUint(o.GetOperationId(), 10), fmt.Sprintf("moves a range of group %d", o.GetGroupId())})
		}
	}
	return shown(beginning(all, word))
}

// shown drops names with unprintable characters, because each shell would need them escaped differently.
func shown(all []candidate) []candidate {
	var kept []candidate
	for _, one := range all {
		if one.text != "" && strings.IndexFunc(one.text, func(r rune) bool { return !unicode.IsPrint(r) || r == unicode.ReplacementChar }) < 0 {
			kept = append(kept, one)
		}
	}
	return kept
}
