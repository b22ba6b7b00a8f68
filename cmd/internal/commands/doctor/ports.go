package doctor

import (
	"strings"

	"google.golang.org/grpc"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/cmd/internal/access"
	"github.com/skerrydb/skerry/cmd/internal/client"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// examineRouterPorts reports the open ports of the router that doctor asks. The directory reports those of nodes.
func (d *doctor) examineRouterPorts() {
	var header metadata.MD
	// A router that cannot be reached has a finding of its own.
	_, _ = client.Call(d.Context, d.Client, healthv1.NewHealthClient(d.Conn).Check, &healthv1.HealthCheckRequest{}, grpc.Header(&header))
	ports := header.Get(access.OpenPortsHeader)
	if len(ports) == 0 {
		return
	}
	d.find(&nodev1.Finding{
		Severity: nodev1.Finding_SEVERITY_INFO, Code: "ports-open", Subject: "router " + d.Client.Addr,
		Cause:       "other machines need no credentials for -" + strings.Join(ports, ", -"),
		Consequence: "anybody who reaches these ports can use all that they serve",
		Command:     "turn on TLS and set -auth.file without anonymous roles, or make sure that the network keeps strangers out",
	})
}
