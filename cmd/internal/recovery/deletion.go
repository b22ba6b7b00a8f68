package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// OpenSegmentTime is how long a segment-writer may still put new profiles into a segment that it has opened: four times
// Pyroscope's default. A deletion covers the segments that were open at its cutoff.
const OpenSegmentTime = 2 * time.Second

// DeleteUntil deletes a tenant's or a service's data up to a cutoff in the past, and nothing later (invariant
// advice-deletes-no-more). If the cluster writes no record of that, the result says why.
func (c *Client) DeleteUntil(ctx context.Context, d *raftlogv1.DeletedService) (unrecorded string, err error) {
	conn, err := c.Dial(c.Addr)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	index := newClusterIndex(c, conn, d.Tenant)
	request := &nodev1.OperateRequest{DryRun: true, Action: &nodev1.OperateRequest_DeleteUntil{DeleteUntil: d}}
	if _, err := index.operator.Operate(ctx, request); err != nil {
		return "", err
	}
	later, err := index.checkSeparate(ctx, d)
	if err == nil && later {
		if err = index.stopJobs(ctx); err == nil {
			_, err = index.checkSeparate(ctx, d)
		}
	}
	if err != nil {
		return "", nothingChanged(err)
	}
	request.DryRun = false
	response, err := index.operator.Operate(ctx, request)
	if steps := response.GetSteps(); len(steps) > 0 {
		unrecorded = steps[0]
	}
	return unrecorded, err
}

// checkSeparate fails if a block has data from both sides of a deletion's cutoff. It also reports whether later data exists,
// which a job could still mix with older blocks.
func (i *clusterIndex) checkSeparate(ctx context.Context, d *raftlogv1.DeletedService) (later bool, err error) {
	closed := int64(d.Until) + OpenSegmentTime.Milliseconds()
	i.blocksOf(ctx, d.Tenant, func(block *metastorev1.BlockMeta, failure error) bool {
		err = failure
		id, _ := metastorev1.ParseID(block.GetId()) // The index has no block with an invalid id.
		for _, dataset := range block.GetDatasets() {
			switch {
			case d.Service != "" && d.Service != block.StringAt(dataset.GetName()):
			case id.Time() > d.Until:
				later = true
			case block.GetCompactionLevel() > 0 && dataset.GetMaxTime() > closed:
				err = fmt.Errorf("%s has data from before and after the cutoff, and can only be deleted whole: "+
					"to delete the later data too, give an -until after %s, or none",
					newRemoval(block).Object, time.UnixMilli(dataset.GetMaxTime()).UTC().Format(time.RFC3339))
			}
		}
		return err == nil
	})
	return later, err
}

// stopJobs cancels all jobs, and fails if new ones could start.
func (i *clusterIndex) stopJobs(ctx context.Context) error {
	status, err := ask(ctx, i.client, i.operator.Admin.CompactionStatus, &adminv1.CompactionStatusRequest{Limit: 1})
	if err != nil {
		return err
	}
	if slices.ContainsFunc(status.GetGroups(), func(g *adminv1.GroupCompaction) bool { return !g.GetStatus().GetPaused() }) {
		return errors.New("data has arrived since the cutoff, and a job could mix it with older data: " +
			"run skerry compaction pause, repeat this command, and then run skerry compaction resume")
	}
	return i.cancelJobs(ctx)
}
