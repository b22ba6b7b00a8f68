package founding

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/recoverycli"
	"github.com/skerrydb/skerry/internal/shell"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// checkNames rejects host names that resolve to several nodes, such as the name of a headless Kubernetes service. Such a name may
// resolve only to the nodes that have started so far, so it does not say how many nodes should create the cluster.
func (i *initialization) checkNames(ctx context.Context, addresses []string) error {
	for _, address := range addresses {
		host, port, err := net.SplitHostPort(address)
		if _, literal := netip.ParseAddr(host); err != nil || literal == nil {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, i.client.Timeout)
		ips, err := i.look(limited, "ip", host)
		cancel()
		if err != nil || !several(ips) {
			continue // connecting will report a lookup error later
		}
		nodes, silent := i.askPlaces(ctx, host, port, ips)
		if ctx.Err() != nil {
			return client.ErrInterrupted
		}
		if err := judgeName(address, nodes, silent); err != nil {
			return fmt.Errorf("%w; nothing was changed", err)
		}
	}
	return nil
}

// several reports whether there is more than one address of the same IP family, which suggests several machines.
func several(ips []netip.Addr) bool {
	families := map[bool]int{}
	for _, ip := range ips {
		families[ip.Unmap().Is4()]++
	}
	return max(families[true], families[false]) > 1
}

// askPlaces contacts each IP address of a name. It returns the distinct nodes that responded, and the addresses that did not.
func (i *initialization) askPlaces(ctx context.Context, name, port string, ips []netip.Addr) (nodes []*nodev1.HelloResponse, silent []string) {
	template := i.client
	if template.Security.Certs.Enabled() && template.Security.Certs.ServerName == "" {
		template.Security.Certs.ServerName = name
	}
	var all sync.WaitGroup
	var mu sync.Mutex
	for _, ip := range ips {
		all.Go(func() {
			place := net.JoinHostPort(ip.Unmap().String(), port)
			hello, err := recoverycli.Client(&template, nil, cli.Streams{}).Bootstrap().Hello(ctx, place)
			mu.Lock()
			defer mu.Unlock()
			known := func(other *nodev1.HelloResponse) bool {
				return other.GetNode().GetNodeId() == hello.GetNode().GetNodeId()
			}
			switch {
			case err != nil:
				silent = append(silent, place)
			case !slices.ContainsFunc(nodes, known):
				nodes = append(nodes, hello)
			}
		})
	}
	all.Wait()
	return nodes, silent
}

// judgeName returns an error with advice if a name resolves to several nodes.
func judgeName(address string, nodes []*nodev1.HelloResponse, silent []string) error {
	if len(nodes) == 1 && len(silent) == 0 {
		return nil
	}
	var founders []string
	for _, node := range nodes {
		if id := node.GetClusterId(); id != "" {
			return fmt.Errorf("%s resolves to several nodes, and %s belongs to cluster %s already: "+
				"other nodes join that cluster automatically when started with: %s",
				address, node.GetNode().GetApiAddress(), id, shell.Command("node -join ? -config.file FILE", address))
		}
		founders = append(founders, node.GetNode().GetApiAddress())
	}
	slices.Sort(founders)
	if len(silent) > 0 {
		slices.Sort(silent)
		return fmt.Errorf("%s resolves to several nodes, but there is no answer from %s: repeat this command when all nodes answer, "+
			"or name each initial node in -nodes",
			address, strings.Join(silent, ", "))
	}
	switch n := len(founders); n {
	case 1, 3, 5:
		return fmt.Errorf("%s resolves to %d nodes: name each node separately: %s",
			address, n, shell.Command("init -nodes ?", strings.Join(founders, ",")))
	case 2:
		return fmt.Errorf("%s resolves to 2 nodes, %s: %w: start a third node first", address, strings.Join(founders, " and "), errFounders)
	default:
		few := 3
		if n > foundersMax {
			few = foundersMax
		}
		return fmt.Errorf("%s resolves to %d nodes: %w: %s",
			address, n, errFounders, shell.Command("init -nodes ?", strings.Join(founders[:few], ",")))
	}
}
