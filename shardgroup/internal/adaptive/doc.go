// Package adaptive connects planner/adaptive to the cluster, to implement Pyroscope's adaptive placement. Every node counts the bytes
// that it adds (Counters). The directory's leader collects the counts, computes rules from them, and writes the rules to the bucket
// (Manager).
//
//	added blocks ─► Counters of each node ─┐
//	                                       ├─► Manager ─► planner/adaptive ─► bucket ─► distributors
//	what is in the bucket ─────────────────┘  (begins with it)
//
// Counters only grow, and belong to one process. The manager remembers the last values that it saw, so a lost or repeated response
// neither loses nor doubles any bytes.
package adaptive
