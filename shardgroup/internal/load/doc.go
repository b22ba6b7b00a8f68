// Package load measures what clients ask of a node, for the directory's leader. Nothing of it is stored.
package load
