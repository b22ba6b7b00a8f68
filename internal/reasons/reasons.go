// Package reasons lists why a client's request or connection can fail, and what an operator does about it.
//
// Routers count each failure under its reason (invariant every-failure-has-a-reason), and doctor reports the commonest
// one. A node's error reaches the router's edge as only a code and a text, so the table recognizes those.
package reasons

import (
	"regexp"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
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
	Name string
	Kind Kind
	// pattern matches an error's code, followed by a colon and its text.
	pattern      *regexp.Regexp
	Text, Remedy string
}

// These are the names of the reasons that routers treat in their own way.
const (
	TenantLimit    = "tenant-limit"
	InvalidRequest = "invalid-request"
	InvalidBlock   = "invalid-block"
	TooLarge       = "too-large"
)

// These errors have no other home, because they arise before a request reaches the router.
var (
	ErrConnectionLimit = status.Error(codes.ResourceExhausted, "the port has reached its connection limit")
	ErrSentAway        = status.Error(codes.Unavailable, "this node is slower than the others: retry at another address")
)

// Handshake returns the error for a connection whose TLS handshake has failed.
func Handshake(cause string) error {
	return status.Error(codes.Unauthenticated, "TLS handshake: "+cause)
}

var match = regexp.MustCompile

// All is the table. The first row that matches an error is its reason, and the last row matches every error.
var All = []Reason{
	{"no-tls", Cause, match(`^Unauthenticated: .*does not look like a TLS`), "the client does not use TLS",
		"set -metastore.grpc-client-config.tls-enabled and the certificate files in Pyroscope"},
	{"server-untrusted", Cause, match(`^Unauthenticated: .*remote error`), "the client rejects Skerry's certificate",
		"add Skerry's CA to the client's CA file, and check that Skerry's certificate has the name that the client expects"},
	{"client-untrusted", Cause, match(`^Unauthenticated: TLS handshake`), "the client has no certificate that Skerry accepts",
		"if the client has a new CA, add it to Skerry's -tls.ca-file, which is reloaded; otherwise renew the client's certificate"},
	{"denied", Cause, match(`^(Unauthenticated|PermissionDenied)`), "access control denies the requests",
		"give the client its role in the -auth.file, which is reloaded: write for segment-writers and workers, read for queries"},
	{"connection-limit", Cause, match(`its connection limit`), "the port has too many connections",
		"raise -limits.max-connections and the limit of open files, or stop the client that leaks connections"},
	{"sent-away", Intended, match(`slower than the others`), "a slow node sends its clients to the others", "nothing"},
	{TenantLimit, Intended, match(`skerry_max_reads|skerry_max_answer_bytes|skerry_query_timeout`),
		"the tenant's queries reach a limit of their number, time or size",
		"nothing, if that is intended; otherwise raise the limit in the overrides file: the queries' errors say which"},
	{"query-timeout", Cause, match(nodev1.QueryTimeoutText), "queries run longer than they may",
		"query a shorter time range, raise -limits.query-timeout, or give the nodes more CPU"},
	{TooLarge, Cause, match(`response is too large|answer is larger|the request (has|needs at least) \d+ bytes`),
		"requests or responses are larger than they may be",
		"query a shorter time range, or fewer services, or raise the limit that the error names"},
	{"disk-space", Cause, match(`disk.* is (almost )?full`), "a node's disk is full or almost full",
		"free space on the node's disk, or enlarge it; see: skerry nodes"},
	{InvalidBlock, Cause, match(`^InvalidArgument: invalid block metadata`), "the segment-writer's blocks are invalid",
		"correct what the error names; if that is a time, set the clocks of the segment-writer and the nodes"},
	{InvalidRequest, Intended, match(`^(InvalidArgument|NotFound|Unimplemented)`), "the requests are invalid",
		"correct what the error names"},
	{"overload", Cause, match(`^ResourceExhausted|overloaded|too many requests|memory`), "Skerry is overloaded",
		"raise -limits.max-inflight-requests or -limits.max-reads if they are low, give the nodes more CPU and memory, " +
			"or limit the heaviest tenant: skerry tenants -load"},
	{"timeout", Symptom, match(`^(Canceled|DeadlineExceeded)|did not arrive within`), "the requests time out",
		"check the nodes' disks and CPUs, the network's latency, and the client's timeout"},
	{"group-unavailable", Outage, match(`^Unavailable`), "a group has no quorum, or the router cannot reach it",
		"start the nodes that are down, and check that -node.address and -raft.address are open between all nodes"},
	{"internal", Symptom, match(``), "Skerry has an internal error", "read the logs of the router and the nodes"},
}

// Of returns the reason for an error.
func Of(err error) Reason {
	s := status.Convert(err)
	text := s.Code().String() + ": " + quoted.ReplaceAllString(s.Message(), "")
	return All[slices.IndexFunc(All, func(r Reason) bool { return r.pattern.MatchString(text) })]
}

// quoted matches users' text in an error, such as a tenant's name, which must not decide the reason.
var quoted = match(`"(?:[^"\\]|\\.)*"`)

// Named returns a reason by its name. For a name of a later release it returns a reason without advice of its own.
func Named(name string) Reason {
	if at := slices.IndexFunc(All, func(r Reason) bool { return r.Name == name }); at >= 0 {
		return All[at]
	}
	return Reason{Name: name, Text: name, Remedy: "run doctor of the router's release"}
}
