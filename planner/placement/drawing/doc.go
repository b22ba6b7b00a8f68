// Package drawing reads pictures of clusters from text, for tests:
//
//	cluster factor=3 directory=5 repair=5m balance=off next=100 format=1 age=1h
//	node a zone=x state=draining silent=6m heard=10s joined=12s disk=low health=slow sync=300ms clock=10m stopping never
//	node b keeps=744h/12/77/1m/3/1 keeps asks=168h:2,3 nameless=10.0.0.9
//	group 2 streams creating empty: 1@a* 2@b +3@c -4@d lag=3:5000 failed=2 unread=1 suspended=1 raft=1@a,+3@c removed=4
//	operation 7 split group=2 age=2h
//
// Of a group's replicas * leads, + is a LEARNER, - is LEAVING; the others are VOTERs.
// What a node keeps is its default period, the tenants with one of their own, the digest, how long that did
// not change, faults and tenants in doubt; nothing: its overrides file cannot be used.
// For data past a period it may ask in some groups.
// A clock is ahead by so much, or split: no majority agrees.
// certificate=24h/6h is one for a day that ends in 6 hours, and authority= the same for its issuer.
// open=grpc.address,http.address names ports without authentication.
// reads=acme/blocks/900/1200/7: of the 1.2 processors that reads keep busy, blocks for acme take 0.9; 7 were refused.
// stopped=2:7 is a replica that has stopped at entry 7, damaged=2 one that runs on, again=2 not the first on its node.
// silent=2:30s is a replica that has not answered its leader for 30 seconds.
// A node may be asking to stop, be silent since before=1m under the last controller, or have come back after another one replaces= it.
// A group has a million blocks, unless it is small.
// weight=20/5 is what a group's replicas, and its leader, weigh more; in a cluster that is unsteady this is about to change.
// A cluster's backup= is so old, failed or full; a node may have its folder unmounted.
// restore= is loading or loaded, and may be followed by copy. A group's differs= and replaced= name a replica.
// The group's members are the same, LEAVING ones voters, unless raft= tells them.
package drawing
