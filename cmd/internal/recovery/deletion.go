package recovery

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// OpenSegmentTime is how long a segment-writer may still put new profiles into a segment that it has opened: four times
// Pyroscope's default. A deletion covers the segments that were open at its cutoff.
const OpenSegmentTime = 2 * time.Second

const resumeTimeout = 30 * time.Second

// DeleteUntil deletes a tenant's or a service's data up to a cutoff in the past, and nothing later (invariant
// advice-deletes-no-more). If the cluster writes no record of that, the result says why.
func (c *Client) DeleteUntil(ctx context.Context, d *raftlogv1.DeletedService) (unrecorded string, err error) {
	conn, err := c.Dial(c.Addr)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	index := NewIndex(c, conn, d.Tenant)
	request := &nodev1.OperateRequest{DryRun: true, Action: &nodev1.OperateRequest_DeleteUntil{DeleteUntil: d}}
	if _, err := index.operator.Operate(ctx, request); err != nil {
		return "", err
	}
	later, err := index.checkSeparate(ctx, d)
	if err == nil && later {
		var resume bool
		resume, err = index.stopJobs(ctx)
		if resume {
			defer func() { err = errors.Join(err, index.resumeJobs(ctx)) }()
		}
		if err == nil {
			_, err = index.checkSeparate(ctx, d)
		}
	}
	if err != nil {
		return "", operation.NothingChanged(err)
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
func (i *Index) checkSeparate(ctx context.Context, d *raftlogv1.DeletedService) (later bool, err error) {
	closed := int64(d.Until) + OpenSegmentTime.Milliseconds()
	i.blocksOf(ctx, d.Tenant, func(block *metastorev1.BlockMeta, failure error) bool {
		err = failure
		id, _ := metastorev1.ParseID(block.GetId()) // The index has no block with an invalid id.
		for _, dataset := range block.GetDatasets() {
			switch {
			case d.Service != "" && d.Service != block.StringAt(dataset.GetName()):
			case id.Time() > d.Until:
				later = d.Window().Whole() // Groups discard the results of jobs that cross a window.
			case block.GetCompactionLevel() > 0 && dataset.GetMaxTime() > closed && d.Hides(block, dataset):
				err = fmt.Errorf("%s has data from before and after the cutoff, and can only be deleted whole: "+
					"to delete the later data too, give an -until after %s, or none",
					NewRemoval(block).Object, time.UnixMilli(dataset.GetMaxTime()).UTC().Format(time.RFC3339))
			}
		}
		return err == nil
	})
	return later, err
}

// stopJobs pauses compaction and cancels all jobs. It reports whether the caller must resume compaction, also after an error.
func (i *Index) stopJobs(ctx context.Context) (resume bool, err error) {
	status, err := ask(ctx, i.client, i.operator.Admin.CompactionStatus, &adminv1.CompactionStatusRequest{Limit: 1})
	if err != nil {
		return false, err
	}
	paused := 0
	for _, g := range status.GetGroups() {
		if g.GetError() != "" {
			return false, fmt.Errorf("group %d does not respond: %s; see skerry doctor", g.GetGroupId(), g.GetError())
		}
		if g.GetStatus().GetPaused() {
			paused++
		}
	}
	switch {
	case paused == 0:
		resume = true
		err = i.operator.controlGroups(ctx, nodev1.ControlCompactionRequest_ACTION_PAUSE)
	case paused < len(status.GetGroups()): // Resuming would end the operator's pause too.
		err = errors.New("data has arrived since the cutoff, and a job could mix it with older data: " +
			"run skerry compaction pause, repeat this command, and then run skerry compaction resume")
	}
	if err != nil {
		return resume, err
	}
	return resume, i.cancelJobs(ctx)
}

// resumeJobs ends the pause of stopJobs, even if the command was interrupted.
func (i *Index) resumeJobs(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), resumeTimeout)
	defer cancel()
	if err := i.operator.controlGroups(ctx, nodev1.ControlCompactionRequest_ACTION_RESUME); err != nil {
		return fmt.Errorf("compaction is still paused: %w; run skerry compaction resume", err)
	}
	return nil
}
