package doctor

import (
	"fmt"

	"github.com/skerrydb/skerry/internal/findingcode"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// BucketFault is an error that a node got from its bucket. Cause and Remedy are copied from an objects.Cause, because planners
// must not import that package.
type BucketFault struct{ Cause, Text, Remedy string }

var bucketFindings = []struct {
	cause string
	Code  string
}{
	{cause: "denied", Code: findingcode.BucketDenied},
	{cause: "credentials", Code: findingcode.BucketCredentials},
	{cause: "clock", Code: findingcode.BucketClock},
	{cause: "region", Code: findingcode.BucketRegion},
	{cause: "missing", Code: findingcode.BucketMissing},
	{cause: "full", Code: findingcode.BucketFull},
	{cause: "throttled", Code: findingcode.BucketThrottled},
	{cause: "slow", Code: findingcode.BucketSlow},
	{cause: "failing", Code: findingcode.BucketFailing},
}

// examineBucket reports bucket errors, with one finding for all nodes that have the same cause.
func (d *review) examineBucket(nodes []*adminv1.NodeDLQ) {
	for _, kind := range bucketFindings {
		var ids []string
		for _, node := range nodes {
			if d.BucketFaults[node.GetNodeId()].Cause == kind.cause {
				ids = append(ids, node.GetNodeId())
			}
		}
		if len(ids) == 0 {
			continue
		}
		subject, fault := "node "+ids[0], d.BucketFaults[ids[0]]
		if len(ids) > 1 {
			subject = fmt.Sprintf("%s and %s", subject, count(len(ids)-1, "other"))
		}
		consequence := "if Pyroscope has the same trouble with the bucket, profiles of all tenants are not stored or not read; " +
			"the index still works, but dead letters, deletions and placement rules wait"
		severity := warning
		if kind.cause == "full" {
			severity = critical
			consequence = "new profiles of all tenants are not stored, and compaction fails; queries and deletions still work"
		}
		d.find(&nodev1.Finding{
			Severity: severity, Code: kind.Code, Subject: subject, Cause: fault.Text, Consequence: consequence,
			Command: fault.Remedy + "; to try each operation: skerry check bucket",
		})
	}
}
