package config

import (
	"cmp"
	"time"
)

// Router holds the settings of a router.
type Router struct {
	// GRPCAddress serves the public API. Port 0 picks a free port. A node leaves it empty to serve no public API.
	GRPCAddress string
	// Join lists node API addresses through which the process finds its cluster.
	Join []string
	// InflightRequestsMax limits concurrent public calls. Four times as many may wait, and further calls are refused.
	InflightRequestsMax int
	// ConnectionsMax limits the connections to GRPCAddress; 0 derives the limit from the limit of open files.
	ConnectionsMax int
	// AnswersBytesMax limits the memory of responses that have not been sent yet; 0 means automatic.
	AnswersBytesMax int64
	// RequestsBytesMax limits the memory of requests in progress; 0 means automatic.
	RequestsBytesMax int64
	// AllowTenantDeletion enables DeleteTenant.
	AllowTenantDeletion bool
	// SlowQuery is the duration above which queries are logged; 0 turns that off.
	SlowQuery time.Duration
	Clients
}

func defaultRouter() Router {
	return Router{GRPCAddress: "127.0.0.1:9095", InflightRequestsMax: 1024, SlowQuery: 2 * time.Second, Clients: defaultClients()}
}

func (s *Server) publicPort() settings {
	row := setting{"grpc.address", "HOST:PORT", "public gRPC listen address; port 0 picks a free one",
		(*text)(&s.GRPCAddress), listenAddress(s.GRPCAddress)}
	if s.Command == CommandNode {
		row.doc += "; empty disables the router"
		row.fault = optional(s.GRPCAddress, listenAddress)
	}
	return append(settings{row}, s.Clients.settings()...)
}

func (s *Server) joining() settings {
	row := setting{"join", "HOST:PORT,...",
		"-node.address of one or more nodes; a new node that finds no cluster waits for skerry init",
		(*list)(&s.Join), eachDialled(s.Join)}
	if s.Command == CommandRouter {
		row.doc = "-node.address of one or more nodes; the router discovers the others"
		row.fault = cmp.Or(filledList(s.Join), eachDialled(s.Join))
	}
	if s.Command == CommandNode {
		return append(settings{row}, s.leaving()...)
	}
	return settings{row}
}

func (r *Router) router() settings {
	return settings{
		{"tenants.allow-delete", "BOOL", "let clients delete tenants and their services; without -auth.file, anyone who can reach the API can do so",
			(*toggle)(&r.AllowTenantDeletion), nil},
		{"limits.max-inflight-requests", "N", "concurrent public requests, 1 to 1048576; four times as many may queue",
			(*number)(&r.InflightRequestsMax), between(r.InflightRequestsMax, 1, 1<<20)},
		{"limits.max-connections", "N", "maximum connections to -grpc.address, at most 1048576 and at most half the open-file limit; " +
			"beyond that, a new connection replaces an idle one or is refused; " +
			"0 means a quarter of the open-file limit, at most 4096",
			(*number)(&r.ConnectionsMax), between(r.ConnectionsMax, 0, 1<<20)},
		{"limits.max-answers-bytes", "BYTES", "memory for all responses that clients have not received yet, 100MiB or more; " +
			"large queries wait for it; " +
			"0 is automatic: about a fifth of a container's memory or an eighth of the machine's, from 512MiB to 16GiB, less in a small container",
			(*byteCount)(&r.AnswersBytesMax), automaticOrBetween(r.AnswersBytesMax, 100<<20, 1<<50)},
		{"limits.max-requests-bytes", "BYTES", "memory for all requests on all gRPC ports, 128MiB or more; large requests may fill three quarters " +
			"of it; 0 is automatic: 512MiB, less in a small container",
			(*byteCount)(&r.RequestsBytesMax), automaticOrBetween(r.RequestsBytesMax, 128<<20, 1<<50)},
		{"log.slow-query", "DURATION", "log queries that take this long or longer, with their cost; 0 for never",
			(*duration)(&r.SlowQuery), between(r.SlowQuery, 0, 24*time.Hour)},
	}
}
