// Package drawing parses a compact text description of a cluster into a placement.Picture, for tests.
//
// For example:
//
//	cluster factor=3 directory=5 repair=5m balance=off next=100 format=1 age=1h
//	node a zone=x state=draining silent=6m heard=10s joined=12s disk=low health=slow sync=300ms clock=10m stopping never
//	node b keeps=744h/12/77/1m/3/1 keeps asks=168h:2,3
//	group 2 streams creating empty: 1@a* 2@b +3@c -4@d lag=3:5000 failed=2 unread=1 suspended=1 raft=1@a,+3@c removed=4
//	operation 7 split group=2 age=2h
//
// In a group, * marks the leader, + a LEARNER and - a LEAVING replica. The other replicas are VOTERs. The Raft membership is the
// same list, with LEAVING replicas as voters, unless raft= gives a different one.
//
// Keys of a cluster:
//   - backup= is the age of the last backup, or "failed" or "full".
//   - restore= is "loading" or "loaded", and may be followed by "copy".
//   - unsteady means that the groups' weights are about to change, and growing that new nodes may yet get groups.
//   - rebalanced=1m means that a rebalance ended that long ago.
//
// Keys of a node:
//   - keeps= gives the retention settings: default period, number of overrides, digest, time since the digest changed, number of
//     errors, and number of tenants with an unknown period. Without a value, the overrides file is unusable.
//   - asks=168h:2,3 means that groups 2 and 3 need an approval to remove data past a period of 168h.
//   - clock= is how far the clock is ahead, or "split" if no majority of clocks agrees.
//   - certificate=24h/6h is a certificate valid for 24h that expires in 6h. authority= is the same for its issuer.
//   - open=grpc.address,http.address names the ports without authentication.
//   - reads=acme/blocks/900/1200/7 means that reads use 1.2 cores, block queries of tenant acme use 0.9 of them, and 7 reads
//     were rejected.
//   - asking means that the node wants to stop.
//   - before=1m is how long the node was silent under the previous controller.
//   - replaces= names the node whose address this node took. back means that a replaced node has restarted.
//   - absent=, resized= and fails_compaction= name the object of a broken block.
//   - lost= is the age of a loss of jobs in seconds.
//   - unmounted means that the backup folder is not mounted.
//
// Keys of a group:
//   - stopped=2:7 means that replica 2 stopped at entry 7. damaged=2 means that it is damaged but still runs. again=2 means that
//     it is not the first replica to fail on its node.
//   - silent=2:30s means that replica 2 has not responded to its leader for 30 seconds.
//   - small means that the group has no blocks, instead of a million.
//   - weight=20/5 is the extra weight of each replica, and of the leader.
//   - differs= and replaced= name a replica that differs from the others, or was replaced for that reason.
package drawing
