// Package soak runs a cluster of real processes for hours, and checks it for resource leaks.
//
//	writers ─► current segments: compacted, never expired
//	        ─► segments of 8 to 19 hours ago: past retention, so the next sweep removes them
//	        ─► dead letters
//	workers ─► compact, write objects, delete what tombstones name
//	readers ─► queries, labels, tenants
//	                │
//	  every 15 s, for each process: /metrics, log, disk, blocks ─► trend of the run's second half
//
// The amount of stored data stays about constant, so memory, open files, goroutines and disk usage must stay constant too. The package
// contains only tests:
//
//	go test ./bench/internal/clustertest/soak -run TestSoak -v -timeout 0 -soak 2h -soak.dir /var/tmp/soak
//
// The directory receives samples.tsv, which is written during the run, and the logs. The logs show the addresses for /debug/pprof/.
package soak
