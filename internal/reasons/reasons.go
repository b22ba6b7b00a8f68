// Package reasons lists why a client's request or connection can fail, and what an operator does about it.
//
// Routers count each failure under its reason (invariant every-failure-has-a-reason), and doctor reports the commonest
// one. A failure gets its reason where it arises: see Mark.
package reasons

import (
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Kind says what doctor may conclude from a reason.
type Kind int

const (
	// Cause is the kind of a reason that explains its failures.
	Cause Kind = iota
	// Symptom is the kind of a reason for which another finding may have the cause.
	Symptom
	// Outage is a symptom that doctor's own probes measure too. They decide how severe it is.
	Outage
	// Intended is the kind of a rejection that needs no operator.
	Intended
)

// Reason is one reason for failures. Its name is stable, because routers report it to other releases.
type Reason struct {
	Name         string
	Kind         Kind
	Text, Remedy string
}

// These are the names of the reasons.
const (
	NoTLS            = "no-tls"
	ServerUntrusted  = "server-untrusted"
	ClientUntrusted  = "client-untrusted"
	NodeUntrusted    = "node-untrusted"
	Denied           = "denied"
	ConnectionLimit  = "connection-limit"
	SentAway         = "sent-away"
	TenantLimit      = "tenant-limit"
	QueryTimeout     = "query-timeout"
	TooLarge         = "too-large"
	DiskSpace        = "disk-space"
	InvalidBlock     = "invalid-block"
	InvalidRequest   = "invalid-request"
	Overload         = "overload"
	Timeout          = "timeout"
	GroupUnavailable = "group-unavailable"
	Internal         = "internal"
)

// These errors have no other home, because they arise before a request reaches the router.
var (
	ErrConnectionLimit = Mark(ConnectionLimit, status.Error(codes.ResourceExhausted, "the port has reached its connection limit"))
	ErrSentAway        = Mark(SentAway, status.Error(codes.Unavailable, "this node is slower than the others: retry at another address"))
)

// All lists the reasons.
var All = []Reason{
	{NoTLS, Cause, "the client does not use TLS",
		"set -metastore.grpc-client-config.tls-enabled and the certificate files in Pyroscope"},
	{ServerUntrusted, Cause, "the client rejects Skerry's certificate",
		"add Skerry's CA to the client's CA file, and check that Skerry's certificate has the name that the client expects"},
	{ClientUntrusted, Cause, "the client has no certificate that Skerry accepts",
		"if the client has a new CA, add it to Skerry's -tls.ca-file, which is reloaded; otherwise renew the client's certificate"},
	{NodeUntrusted, Cause, "TLS fails between the router and a node",
		"give all nodes and routers valid certificates that name their addresses, and the same -tls.ca-file; check their clocks"},
	{Denied, Cause, "access control denies the requests",
		"give the client its role in the -auth.file, which is reloaded: write for segment-writers and workers, read for queries"},
	{ConnectionLimit, Cause, "the port has too many connections",
		"raise -limits.max-connections and the limit of open files, or stop the client that leaks connections"},
	{SentAway, Intended, "a slow node sends its clients to the others", "nothing"},
	{TenantLimit, Intended, "the tenant's queries reach a limit of their number, time or size",
		"nothing, if that is intended; otherwise raise the limit in the overrides file: the queries' errors say which"},
	{QueryTimeout, Cause, "queries run longer than they may",
		"query a shorter time range, raise -limits.query-timeout, or give the nodes more CPU"},
	{TooLarge, Cause, "requests or responses are larger than they may be",
		"query a shorter time range, or fewer services, or raise the limit that the error names"},
	{DiskSpace, Cause, "a node's disk is full or almost full",
		"free space on the node's disk, or enlarge it; see: skerry nodes"},
	{InvalidBlock, Cause, "the segment-writer's blocks are invalid",
		"correct what the error names; if that is a time, set the clocks of the segment-writer and the nodes"},
	{InvalidRequest, Intended, "the requests are invalid",
		"correct what the error names"},
	{Overload, Cause, "Skerry is overloaded",
		"raise -limits.max-inflight-requests or -limits.max-reads if they are low, give the nodes more CPU and memory, " +
			"or limit the heaviest tenant: skerry tenants -load"},
	{Timeout, Symptom, "the requests time out",
		"check the nodes' disks and CPUs, the network's latency, and the client's timeout"},
	{GroupUnavailable, Outage, "a group has no quorum, or the router cannot reach it",
		"start the nodes that are down, and check that -node.address and -raft.address are open between all nodes"},
	{Internal, Symptom, "Skerry has an internal error", "read the logs of the router and the nodes"},
}

// Named returns a reason by its name. For a name of a later release it returns a reason without advice of its own.
func Named(name string) Reason {
	if at := slices.IndexFunc(All, func(r Reason) bool { return r.Name == name }); at >= 0 {
		return All[at]
	}
	return Reason{Name: name, Text: name, Remedy: "run doctor of the router's release"}
}
