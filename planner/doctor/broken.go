package doctor

import (
	"slices"

	"github.com/skerrydb/skerry/internal/findingcode"
	"github.com/skerrydb/skerry/internal/shell"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// otherBucket reports the nodes that do not find the newest segments.
func (d *diagnosis) otherBucket() {
	var differing alike
	example := ""
	for _, n := range d.Nodes {
		for _, b := range n.Report.GetBrokenBlocks() {
			if n.Alive && b.GetProblem() == nodev1.BrokenBlock_PROBLEM_ELSEWHERE {
				differing.add(n.ID, "the storage settings differ from the segment-writers': the newest segments are not in "+b.GetBucket())
				example = b.GetObject()
			}
		}
	}
	d.findAlike(differing, warning, findingcode.BucketDiffers,
		"queries may miss profiles, dead letters are not recovered, placement rules do not reach Pyroscope, and lost objects go unnoticed",
		"give the nodes and all of Pyroscope's components the same bucket and -storage.prefix, and check that a directory is "+
			"mounted; undo the change on the side that has changed; the segment-writers' bucket has "+example+"; remove no blocks")
}

// bucketDiffers reports whether otherBucket has found anything. Healthy blocks then look lost.
func (d *diagnosis) bucketDiffers() bool {
	return slices.ContainsFunc(d.findings, func(f *nodev1.Finding) bool { return f.GetCode() == findingcode.BucketDiffers })
}

// brokenBlocks reports the blocks whose objects are lost or damaged.
func (d *diagnosis) brokenBlocks() {
	if d.bucketDiffers() {
		return
	}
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
				d.find(warning, findingcode.ObjectAbsent, object, "the index lists this object, but the bucket of node "+n.ID+" does not have it",
					"queries miss the profiles of a lost object without an error, and its compaction fails",
					"check that the nodes and all of Pyroscope's components have the same storage settings, with the prefix, and "+
						"that the bucket is mounted and completely copied; if the object is really lost, "+remedy)
			case nodev1.BrokenBlock_PROBLEM_RESIZED:
				d.find(warning, findingcode.ObjectResized, object, "the object does not have the size that the index records",
					"queries that read it may fail, and so may its compaction",
					"check the node's storage settings, and that no copy of the bucket is under way; if the object is really corrupt, "+remedy)
			case nodev1.BrokenBlock_PROBLEM_FAILS_COMPACTION:
				d.find(warning, findingcode.BlockFailsCompaction, object, "compaction of this block keeps failing, even in a job of its own",
					"the block is not compacted; if its object is corrupt, queries that read it fail",
					"look for the block's id in the logs of the compaction-workers, and check their memory and storage settings; "+
						"if the object is lost or corrupt, "+remedy)
			}
		}
	}
}
