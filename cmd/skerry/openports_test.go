package main

import (
	"net"
	"strings"
	"testing"
)

// skerry doctor reports the router's open ports, even though the router redirects the command's calls to a node.
func TestDoctorReportsOpenPorts(t *testing.T) {
	t.Parallel()
	offLoopback(t, func(t *testing.T) {
		s := newSite(t, 1, "-groups", "1")
		router := s.startRouter()
		s.addr = router.grpc
		if net.ParseIP(hostIP(1)).IsLoopback() {
			if said := s.says(0, "1 of 1 node alive", "doctor"); strings.Contains(said, "ports-open") {
				t.Errorf("on loopback:\n%s", said)
			}
			return
		}
		s.says(0, `node \S+: ports-open\n.* -grpc.address, -node.address, -raft.address, -http.address\n`, "doctor")
		s.says(0, `router \S+: ports-open\n.* -grpc.address, -http.address\n`, "doctor")
	})
}
