package doctor

import (
	"slices"
	"strings"
)

// openPorts reports the ports that other machines can use without authentication. It is only advice,
// because the network may protect them.
func (d *diagnosis) openPorts() {
	open, onlyHTTP := alike{}, alike{}
	for _, n := range d.Nodes {
		ports := n.Report.GetOpenPorts()
		cause := "other machines need no credentials for -" + strings.Join(ports, ", -")
		switch {
		case !n.Alive || len(ports) == 0:
		case slices.Equal(ports, []string{"http.address"}):
			onlyHTTP.add(n.ID, cause)
		default:
			open.add(n.ID, cause)
		}
	}
	const remedy = "turn on TLS and set -auth.file without anonymous roles, or make sure that the network keeps strangers out"
	for _, same := range open.all {
		d.find(info, "ports-open", same.subject(), same.text,
			"anybody who reaches these ports can read, change and delete data, or has the anonymous roles of -auth.file", remedy)
	}
	for _, same := range onlyHTTP.all {
		d.find(info, "ports-open", same.subject(), same.text,
			"anybody who reaches this port can read metrics, with names of tenants, and profile the process", remedy)
	}
}
