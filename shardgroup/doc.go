// Package shardgroup runs a node: its replicas of Raft groups, their shared store, and the node API that routers call. Other
// programs may import it to embed a node.
//
//	            router
//	              │ node.v1
//	┌─────────────▼──────────────────────────────────────────┐
//	│ Node          service ── errors (one table)            │
//	│   ┌───────────────┐ ┌────────┐ ┌────────┐              │
//	│   │ directory (1) │ │ group 2│ │ group 3│ …            │
//	│   │ batcher       │ │ batcher│ │ batcher│  proposals   │
//	│   │ leadership    │ │        │ │        │  claims      │
//	│   └──────┬────────┘ └───┬────┘ └───┬────┘              │
//	│          └──── NodeHost ┴──────────┘   Raft log, fsync │
//	│          └──── Engine (Pebble, no WAL) one namespace   │
//	│                                        per group       │
//	└────────────────────────────────────────────────────────┘
//
// Each feature, such as compaction or retention, is a package below internal. This package wires the features together
// (features.go) and delegates their API calls to them.
//
// At startup a node loads its identity, store and last known map, checks with its peers that it has not been replaced, starts
// Raft and its replicas, and registers with the directory. A node with a new data directory bootstraps a cluster, alone or with
// others, or joins one. From then on the node runs the replicas that the map assigns to it, and sends heartbeats to the
// directory's leader. The controller on that leader moves the cluster towards the state recorded in the directory.
//
// A proposal is sent at once if its group has no entry in flight. Otherwise it waits in a bounded queue, and is batched with the
// other waiting proposals into one Raft entry. Each proposal gets its own result. A group that is busy with adds of segments
// also waits up to 2 ms for more of them.
//
// A read takes one ReadIndex round, and then reads the local replica's state in the caller's goroutine.
//
// Compaction polls are served one at a time by the group's leader. The planner decides on the applied state, and the decision is
// proposed as one entry. If the decision is empty, the node only confirms that it is still the leader.
//
// Package statemachine defines what commands mean. Package router splits client requests among groups and merges the responses.
package shardgroup
