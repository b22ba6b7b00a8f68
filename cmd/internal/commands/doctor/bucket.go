package doctor

import (
	"fmt"

	"github.com/skerrydb/skerry/cmd/internal/output"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

var bucketFindings = []struct {
	cause objects.Cause
	Code  string
}{
	{cause: objects.CauseDenied, Code: "bucket-denied"},
	{cause: objects.CauseCredentials, Code: "bucket-credentials"},
	{cause: objects.CauseClock, Code: "bucket-clock"},
	{cause: objects.CauseRegion, Code: "bucket-region"},
	{cause: objects.CauseMissing, Code: "bucket-missing"},
	{cause: objects.CauseThrottled, Code: "bucket-throttled"},
	{cause: objects.CauseSlow, Code: "bucket-slow"},
	{cause: objects.CauseFailing, Code: "bucket-failing"},
}

// examineBucket makes one finding of all nodes whose bucket fails for the same cause.
func (d *doctor) examineBucket(nodes []*adminv1.NodeDLQ) {
	for _, kind := range bucketFindings {
		var ids, texts []string
		for _, node := range nodes {
			if cause, text, ok := objects.ParseReport(node.GetStatus().GetListError()); ok && cause == kind.cause {
				ids, texts = append(ids, node.GetNodeId()), append(texts, text)
			}
		}
		if len(ids) == 0 {
			continue
		}
		subject := "node " + ids[0]
		if len(ids) > 1 {
			subject = fmt.Sprintf("%s and %s", subject, output.Plural(uint64(len(ids)-1), "other"))
		}
		d.find(&nodev1.Finding{
			Severity: nodev1.Finding_SEVERITY_WARNING, Code: kind.Code, Subject: subject, Cause: texts[0],
			Consequence: "adds and queries go on; dead letters, placement rules and all else that needs the bucket are held up",
			Command:     kind.cause.Remedy() + "; to try each operation: skerry check bucket",
		})
	}
}

// aboutBucket tells whether a node's error is one that examineBucket finds.
func aboutBucket(report string) bool {
	_, _, ok := objects.ParseReport(report)
	return ok
}
