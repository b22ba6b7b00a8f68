package completion

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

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
	ofState := map[string]func(clusterstate.State, string) []candidate{
		"NODE": nodeNames, "GROUP": groupNames, "RANGE": rangeNames, "OPERATION": moveNames,
	}[placeholder]
	if ofState == nil && placeholder != "TENANT" || c.set.Lookup("addr") == nil {
		return nil
	}
	caller := clientLike(c.set)
	conn, err := caller.Dial()
	if err != nil {
		return nil
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(c.ctx, completionTimeout)
	defer cancel()
	var all []candidate
	if ofState == nil {
		tenants := metastorev1.NewTenantServiceClient(conn)
		answer, _ := client.Call(ctx, caller, tenants.GetTenants, &metastorev1.GetTenantsRequest{}) // A failure offers no names.
		all = plain(answer.GetTenantIds())
	} else if state, err := clusterstate.Ask(ctx, caller, conn); err == nil {
		all = ofState(state, word)
	}
	all = shown(beginning(all, word))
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

// nodeNames completes node ids, or node addresses if no id matches the word.
func nodeNames(state clusterstate.State, word string) []candidate {
	var ids, addresses []candidate
	short := state.Shortener()
	for _, node := range state.Present() {
		id := short(node.GetNodeId())
		if strings.HasPrefix(node.GetNodeId(), word) && len(word) > len(id) {
			id = node.GetNodeId()
		}
		ids = append(ids, candidate{id, strings.TrimSpace(node.GetApiAddress() + " " + node.GetZone())})
		addresses = append(addresses, candidate{node.GetApiAddress(), strings.TrimSpace(id + " " + node.GetZone())})
	}
	ids = beginning(ids, word)
	if len(ids) > 0 {
		return ids
	}
	return addresses
}

func groupNames(state clusterstate.State, _ string) []candidate {
	var all []candidate
	for _, group := range state.GetMap().GetGroups() {
		about := "no leader known"
		if node := state.Node(state.Leader(group.GetGroupId()).Node); node != nil {
			about = "led by " + node.GetApiAddress()
		}
		all = append(all, candidate{strconv.FormatUint(group.GetGroupId(), 10), about})
	}
	return all
}

func rangeNames(state clusterstate.State, _ string) []candidate {
	var all []candidate
	for _, r := range state.GetMap().GetRanges() {
		all = append(all, candidate{strconv.FormatUint(r.GetRangeId(), 10), fmt.Sprintf("of group %d", r.GetGroupId())})
	}
	return all
}

// moveNames completes the ids of running moves, which are the operations that can be paused, resumed and cancelled.
func moveNames(state clusterstate.State, _ string) []candidate {
	var all []candidate
	for _, o := range state.GetOperations() {
		if o.GetKind() == clusterv1.Operation_KIND_MOVE && o.GetState() == clusterv1.Operation_STATE_RUNNING {
			all = append(all, candidate{strconv.FormatUint(o.GetOperationId(), 10), fmt.Sprintf("moves a range of group %d", o.GetGroupId())})
		}
	}
	return all
}

// shown drops names with unprintable characters, because each shell would need them escaped differently.
func shown(all []candidate) []candidate {
	unprintable := func(r rune) bool { return !unicode.IsPrint(r) || r == unicode.ReplacementChar }
	return slices.DeleteFunc(all, func(one candidate) bool { return one.text == "" || strings.ContainsFunc(one.text, unprintable) })
}
