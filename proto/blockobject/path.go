// Package blockobject implements Pyroscope's conventions for block objects: their names in the bucket, and the footer that holds a
// copy of their metadata.
package blockobject

import (
	"strconv"
	"strings"

	"github.com/oklog/ulid/v2"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// These are the prefixes of object names.
const (
	SegmentPrefix    = "segments/"
	BlockPrefix      = "blocks/"
	DeadLetterPrefix = "dlq/"
)

// QuarantinePrefix is specific to Skerry. A block is quarantined if adding it has caused a replica to stop. Each such block has one
// folder under this prefix, named by the block's id.
const QuarantinePrefix = "dlq-rejected/quarantine/"

// AnonymousDirectory is the directory for objects that belong to no tenant. But "anonymous" is also a valid tenant name, so
// blocks/3/anonymous/ holds the blocks of the tenant with that name.
const AnonymousDirectory = "anonymous"

const (
	dataFile       = "block.bin"
	deadLetterFile = "meta.pb"
)

// Kind is the type of an object in the bucket.
type Kind int

// The kinds of objects.
const (
	Segment    Kind = iota + 1 // the data of a block of level 0
	Block                      // the data of a block of a higher level
	DeadLetter                 // metadata that could not be added
)

// Location identifies the object of a block in the bucket.
type Location struct {
	Kind  Kind
	Shard uint32
	// Directory is the tenant, or AnonymousDirectory. In the name of a dead letter, "anonymous" can mean either no tenant or a tenant
	// of that name. Only the dead letter's content shows which.
	Directory string
	ID        ulid.ULID
}

// Of returns the location of a block's data. Every block of level 0 is stored as a segment, even if it has a tenant.
func Of(tenant string, shard, level uint32, id ulid.ULID) Location {
	if level == 0 {
		return Location{Segment, shard, AnonymousDirectory, id}
	}
	return Location{Block, shard, tenant, id}
}

// DeadLetterOf returns where a segment-writer leaves the metadata of a block
// that it could not add.
func DeadLetterOf(tenant string, shard, level uint32, id ulid.ULID) Location {
	location := Of(tenant, shard, level, id)
	location.Kind = DeadLetter
	return location
}

// Tenant returns the tenant of a block's metadata, "" for none.
func Tenant(block *metastorev1.BlockMeta) string { return block.TenantName() }

// Tenant returns the tenant in whose folder a compacted block is, and "" for a segment.
func (l Location) Tenant() string {
	if l.Kind == Block {
		return l.Directory
	}
	return ""
}

// Name returns the object's name. If the tenant is not a valid path element, buckets will reject the name.
func (l Location) Name() string {
	prefix, file := BlockPrefix, dataFile
	switch l.Kind {
	case Segment:
		prefix = SegmentPrefix
	case DeadLetter:
		prefix, file = DeadLetterPrefix, deadLetterFile
	}
	return prefix + strconv.FormatUint(uint64(l.Shard), 10) + "/" + l.Directory + "/" + l.ID.String() + "/" + file
}

// Parse parses the name of a block's data object, and returns false for any other name. On success, the Location's Name equals the input.
func Parse(name string) (Location, bool) {
	parts := strings.Split(name, "/")
	if len(parts) != 5 {
		return Location{}, false
	}
	location := Location{Kind: Block, Directory: parts[2]}
	if parts[0]+"/" == SegmentPrefix {
		location.Kind = Segment
	}
	shard, err := strconv.ParseUint(parts[1], 10, 32)
	if err != nil {
		return Location{}, false
	}
	location.Shard = uint32(shard)
	if location.ID, err = ulid.Parse(parts[3]); err != nil {
		return Location{}, false
	}
	wanted := location.Directory != "" && (location.Kind == Block || location.Directory == AnonymousDirectory)
	return location, wanted && location.Name() == name
}

// ParseDeadLetter parses the name of a dead letter, and returns false for any other name. Like Pyroscope, it accepts non-canonical
// shards and ids, so the Location's Name may differ from the input. A shard that is not a number becomes 0.
func ParseDeadLetter(name string) (Location, bool) {
	parts := strings.Split(name, "/")
	if len(parts) != 5 || parts[0]+"/" != DeadLetterPrefix || parts[1] == "" || parts[2] == "" || parts[4] != deadLetterFile {
		return Location{}, false
	}
	id, err := ulid.Parse(parts[3])
	if err != nil {
		return Location{}, false
	}
	location := Location{Kind: DeadLetter, Directory: parts[2], ID: id}
	if shard, err := strconv.ParseUint(parts[1], 10, 32); err == nil {
		location.Shard = uint32(shard)
	}
	return location, true
}
