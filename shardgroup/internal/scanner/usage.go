package scanner

import "github.com/skerrydb/skerry/statemachine"

// sizeBytes is the room for a tenant's encoded sizes.
const sizeBytes = 32

// usage is the part of a scan that counts the tenants' sizes. The group stores the result as a statemachine.SizeScan.
type usage struct {
	// sizes collects the figures while the scan runs.
	sizes statemachine.SizeCount
	// encodedSizes has those of a finished scan. It is valid only if hasSizes is set.
	encodedSizes []byte
	hasSizes     bool
}

// holdSizes keeps the result in memory if it fits, so that a move needs to read only the moved tenants.
func (u *usage) holdSizes(encoded []byte, tenants int) {
	if len(encoded) <= tenants*sizeBytes {
		u.encodedSizes, u.hasSizes = encoded, true
	}
}
