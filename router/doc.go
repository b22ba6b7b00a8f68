// Package router serves the public API of a metastore and keeps no state. It finds the groups that own the data of a request, calls
// their nodes in parallel, retries where that is safe, and merges the responses. Other programs may import it to embed a router.
//
//	metastore.v1, raft_node, health                admin
//	             │                                   │
//	internal/receive   decode, measure, bound        │
//	             │                                   │
//	this package       validate, say which spans     │
//	             │                                   │
//	internal/merge     one answer of many      internal/admin, internal/polls
//	             └─────────────────┬─────────────────┘
//	internal/fanout    spans → groups → replicas; retries, hedges
//	                   │                     │
//	internal/rangemap  who owns what    internal/nodeclient  connections to nodes
//
// The router's range map may be out of date. A group that gets a call for a range that it does not own returns a RouteError. That
// error lists the group's current range descriptors, which the router uses to correct its map.
//
// If one group cannot be reached, the whole request fails with UNAVAILABLE. Only GetTenant, and queries under the
// setting partial-queries, may return partial results. The router does not decode the blocks in responses, cache data,
// or write to disk. Clients never see the codes ABORTED and RESOURCE_EXHAUSTED from a node, nor the details that a node
// attaches to an error.
package router
