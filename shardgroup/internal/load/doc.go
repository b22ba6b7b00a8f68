// Package load measures a node's traffic and data sizes for the directory's leader. The measurements are kept only in memory.
//
//	Meter    calls per second, by point
//	Census   blocks and bytes, by point
//	Brake    whether moves of ranges make calls slower
package load
