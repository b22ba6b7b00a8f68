// Package doctor decides what is wrong with a cluster, what follows from it, and what to do, in words for operators.
// Its callers only gather facts, and each has its own view:
//
//	the directory's leader        Diagnose          the picture that package placement plans with
//	a router without that leader  WithoutDirectory  its map, and the nodes' responses
//	skerry doctor                 Survey.Findings   the responses of one router
//
// It changes nothing, and repeats nothing that heals by itself within seconds.
package doctor
