package doctor

import (
	"github.com/skerrydb/skerry/internal/shell"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// brokenBlocks reports the blocks whose objects are lost or damaged.
func (d *diagnosis) brokenBlocks() {
	seen := map[string]bool{} // a block can be reported by several nodes that have led its group
	for _, n := range d.Nodes {
		for _, b := range n.Report.GetBrokenBlocks() {
			object := b.GetObject()
			if !n.Alive || seen[object] {
				continue
			}
			seen[object] = true
			remove := shell.Command("block remove -dry-run", object)
			if b.GetProblem() == nodev1.BrokenBlock_PROBLEM_RESIZED { // only a wrong size proves damage: faulty workers fail on healthy blocks too
				remove += " -delete-object" // A damaged object that stays makes scans fail, or returns with a rebuild.
			}
			remedy := "put a copy of the object back, or remove the block: " + remove + "; to find all such blocks: skerry check objects"
			switch b.GetProblem() {
			case nodev1.BrokenBlock_PROBLEM_ABSENT:
				d.find(warning, "object-absent", object, "the index lists this object, but the bucket of node "+n.ID+" does not have it",
					"queries lack its profiles without an error, and its compaction fails", remedy)
			case nodev1.BrokenBlock_PROBLEM_RESIZED:
				d.find(warning, "object-resized", object, "the object does not have the size that the index records",
					"queries that read it may fail, and so may its compaction", remedy)
			case nodev1.BrokenBlock_PROBLEM_FAILS_COMPACTION:
				d.find(warning, "block-fails-compaction", object, "compaction of this block keeps failing, even in a job of its own",
					"the block is not compacted; if its object is damaged, queries that read it fail",
					"look for the block's id in the logs of the compaction-workers; if the object is lost or damaged, "+remedy)
			}
		}
	}
}
