// Package load measures what clients ask of a node, for the directory's leader. Nothing of it is stored.
//
//	Meter    calls a second, by point
//	Census   blocks and bytes, by point
//	Brake    whether moves of ranges make calls slower
package load
