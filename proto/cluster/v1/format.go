package clusterv1

// FirstFormat is the first version of the data formats. A record that names no
// format (0) means this one.
const FirstFormat = 1

// SecondFormat is the second version.
const SecondFormat = 2

// ThirdFormat is the third version.
const ThirdFormat = 3

// FourthFormat is the fourth version: ranges move between groups.
const FourthFormat = 4

// FifthFormat is the fifth version: clusters rebalance.
const FifthFormat = 5

// SixthFormat is the sixth version: groups are restored, and replicas compared.
const SixthFormat = 6

// SeventhFormat is the seventh version: Raft logs have a journal.
const SeventhFormat = 7

// EighthFormat is the eighth version: clusters name those that they supersede, and
// groups remember the ids of compacted blocks for a day.
const EighthFormat = 8

// NinthFormat is what new clusters of this release start with: short-lived blocks are not indexed, and outboxes store
// the transfers of a job together.
const NinthFormat = 9

// MinFormat and MaxFormat bound the data formats (Cluster.active_version) that this
// build works with. A release that stores or proposes something new raises MaxFormat
// and does it only once the format is active; a later one, which does without the old
// ways, raises MinFormat.
const (
	MinFormat = FirstFormat
	MaxFormat = NinthFormat
)

// FormatOrFirst returns the format in use.
func (c *Cluster) FormatOrFirst() uint32 { return max(c.GetActiveVersion(), FirstFormat) }

// WorksWith tells whether the node's build works with a data format.
func (n *Node) WorksWith(format uint32) bool {
	return n.GetMinFormat() <= format && format <= max(n.GetMaxFormat(), FirstFormat)
}
