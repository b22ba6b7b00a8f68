// Package load measures a node's traffic and data sizes for the directory's leader. The measurements are kept only in memory.
//
//	Meter    calls per second, by position in the hash space
//	CPU      the cores that the process has, and uses
//	Census   blocks and bytes, by position in the hash space
//	Brake    whether moves and other scans slow down the calls of clients
//	Throttle how long those scans must pause
package load
