package shardgroup_test

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// A range can be split in the middle, even the full keyspace, whose bounds are both 0. If the directory refuses a split, the
// operator gets a refusal and not an internal error.
func TestSplitsInTheMiddle(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.start("a", func(o *shardgroup.Options) { o.Found, o.Groups, o.Join = true, 1, nil })
		split := func(id, at uint64) error {
			_, err := cl.operate(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_Split{Split: &nodev1.SplitAction{RangeId: id, At: at}}})
			return err
		}
		var ranges []*clusterv1.Range
		tenants := func() int {
			ranges = nil
			for _, r := range cl.state().GetMap().GetRanges() {
				if r.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_TENANT {
					ranges = append(ranges, r)
				}
			}
			return len(ranges)
		}
		if tenants() != 1 || ranges[0].GetLo() != 0 || ranges[0].GetHi() != 0 {
			t.Fatalf("the ranges are %v", ranges)
		}
		if err := split(ranges[0].GetRangeId(), 0); err != nil {
			t.Fatal(err)
		}
		wait.For(t, "two ranges", func() bool { return tenants() == 2 })
		if ranges[1].GetLo() != 1<<63 {
			t.Errorf("the second range begins at %x", ranges[1].GetLo())
		}
		if err := split(ranges[1].GetRangeId(), 0); err != nil {
			t.Fatal(err)
		}
		wait.For(t, "three ranges", func() bool { return tenants() == 3 })
		if ranges[2].GetLo() != 3<<62 {
			t.Errorf("the third range begins at %x", ranges[2].GetLo())
		}
		if err := split(ranges[2].GetRangeId(), 1); status.Code(err) != codes.FailedPrecondition {
			t.Errorf("a split outside of the range: %v", err)
		}
	})
}
