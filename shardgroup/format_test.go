package shardgroup_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

func directoryFormat(t *testing.T, dir string) int {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(dir, "identity.json"))
	if err != nil {
		t.Fatal(err)
	}
	var identity struct{ Format int }
	if err := json.Unmarshal(content, &identity); err != nil {
		t.Fatal(err)
	}
	return identity.Format
}

// The previous release can reopen a data directory until the cluster's data format is raised, and refuses it afterwards. New
// clusters start with the newest format.
func TestDirectoriesFollowTheFormat(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		dir := filepath.Join(cl.dir, "a")
		cl.change = func(o *shardgroup.Options) { o.Compaction = quick() }
		node, err := cl.open("a", nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := directoryFormat(t, dir); got != 13 {
			t.Errorf("a node that waits for a cluster of any release has a directory of format %d, want 13", got)
		}
		cl.foundWith(cl.inFirstFormat(node, 1))
		blocks := cl.add(node, 0, 3)
		if got := directoryFormat(t, dir); got != 13 {
			t.Errorf("in a cluster of format 1 the directory has format %d, want 13", got)
		}
		const indexed, packed, remembering = "decide_compaction", "decide_packed_compaction", "decide_remembering_compaction"
		const bundling = "decide_bundling_compaction"
		// The function decides makes the node assign compaction jobs, and checks that the node proposes the given kind of Raft command to do so.
		decides := func(kind string) {
			t.Helper()
			before := node.Proposed(kind)
			blocks = append(blocks, cl.add(node, len(blocks), len(blocks)+3)...)
			wait.For(t, "a decision about compaction", func() bool {
				_, err := node.Service().PollCompaction(t.Context(), pollRequest(1))
				return err == nil && node.Proposed(kind) > before
			})
		}
		decides(indexed)
		wait.For(t, "the node to be registered with its build", func() bool {
			return cl.state().GetMap().GetNodes()[0].GetMaxFormat() == clusterv1.MaxFormat
		})
		for format := uint32(clusterv1.SecondFormat); format <= clusterv1.MaxFormat; format++ {
			cl.do(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_ActivateFormat{ActivateFormat: &raftlogv1.ActivateFormat{Format: format}}})
			if got, want := directoryFormat(t, dir), []int{2: 16, 3: 19, 4: 22, 5: 25, 6: 28, 31, 34, 37, 40, 43, 46, 49, 52, 55}[format]; got != want {
				t.Errorf("in a cluster of format %d the directory has format %d, want %d", format, got, want)
			}
			if format < clusterv1.ThirdFormat {
				decides(indexed)
				if node.Proposed(packed) > 0 {
					t.Errorf("format %d is active, and %s was proposed", format, packed)
				}
			}
			if format == clusterv1.SeventhFormat {
				decides(packed)
				if node.Proposed(remembering)+node.Proposed("add_tenant_block") > 0 {
					t.Errorf("format %d is active, and a command of format 8 was proposed", format)
				}
			}
			if format == clusterv1.EighthFormat {
				decides(remembering)
				if node.Proposed(bundling)+node.Proposed("accept_unindexed_transfers") > 0 {
					t.Errorf("format %d is active, and a command of format 9 was proposed", format)
				}
			}
			if format == clusterv1.TenthFormat {
				decides(bundling)
				if node.Proposed("decide_filtered_compaction") > 0 {
					t.Error("format 10 is active, and a command of format 11 was proposed")
				}
			}
			if format == clusterv1.FourteenthFormat {
				decides("decide_filtered_compaction")
				if node.Proposed("decide_listed_compaction") > 0 {
					t.Error("format 14 is active, and a command of format 15 was proposed")
				}
			}
		}
		decides("decide_listed_compaction")
		cl.stop("a")
		node = cl.start("a", nil)
		wantBlocks(t, node, rangeMapSoon(t, node), blocks)

		fresh := newCluster(t)
		fresh.found("b")
		if got := directoryFormat(t, filepath.Join(fresh.dir, "b")); got < 17 {
			t.Errorf("a new cluster began with a directory of format %d", got)
		}
	})
}
