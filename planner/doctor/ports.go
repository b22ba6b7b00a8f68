package doctor

import (
	"slices"
	"strings"

	"github.com/skerrydb/skerry/internal/findingcode"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const portsRemedy = "turn on TLS and set -auth.file without anonymous roles, or make sure that the network blocks untrusted clients"

func portsCause(settings []string) string {
	return "other machines can connect without credentials to the ports set by -" + strings.Join(settings, ", -")
}

// openPorts reports the ports that other machines can use without authentication. The finding is only advice, because the network
// may already block access to these ports.
func (d *diagnosis) openPorts() {
	open, onlyHTTP := alike{}, alike{}
	for _, n := range d.Nodes {
		ports := n.Report.GetOpenPorts()
		cause := portsCause(ports)
		switch {
		case !n.Alive || len(ports) == 0:
		case slices.Equal(ports, []string{"http.address"}):
			onlyHTTP.add(n.ID, cause)
		default:
			open.add(n.ID, cause)
		}
	}
	d.findAlike(open, info, findingcode.PortsOpen,
		"anybody who reaches these ports can read, change and delete data, or do whatever -auth.file allows anonymous callers", portsRemedy)
	d.findAlike(onlyHTTP, info, findingcode.PortsOpen,
		"anybody who reaches this port can read metrics, which include tenant names, and can profile the process", portsRemedy)
}

// examineRouterPorts reports the open ports of the router that the client called. The directory reports the nodes' open ports.
func (d *review) examineRouterPorts() {
	if len(d.OpenPorts) == 0 {
		return
	}
	d.find(&nodev1.Finding{
		Severity: info, Code: findingcode.PortsOpen, Subject: "router " + d.Router, Cause: portsCause(d.OpenPorts),
		Consequence: "anybody who reaches these ports can use every API that they serve", Command: portsRemedy,
	})
}
