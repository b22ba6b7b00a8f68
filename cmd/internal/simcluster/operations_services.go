package simcluster

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

func (o *operation) deleteService(ctx context.Context) error {
	return o.deleteIn(ctx, raftlogv1.Window{})
}

func (o *operation) deleteIn(ctx context.Context, window raftlogv1.Window) error {
	o.footersOff.Store(false)
	o.touched = 1 << o.tenant.lane
	o.interrupts = o.random.IntN(3) == 0
	return o.delete(ctx, target{o.tenant, fmt.Sprint("service-", o.random.IntN(services)), window})
}

func (t target) request() *adminv1.DeleteServiceRequest {
	return &adminv1.DeleteServiceRequest{Tenant: t.name, Service: t.service, From: t.window.From, To: t.window.To}
}

// sendServiceDeletion makes one attempt to delete a service. It reports whether the cluster has found no data of the service.
func (o *operation) sendServiceDeletion(ctx context.Context, c *cluster, of target) (unknown bool, err error) {
	_, err = ask(ctx, c.admin.DeleteService, of.request())
	switch status.Code(err) {
	case codes.NotFound:
		return true, nil
	case codes.FailedPrecondition:
		return false, errors.Join(err, o.finalize(ctx))
	}
	return false, err
}

// rewritten returns an error until all deletions are done. If the cluster has stopped rewriting a service's blocks, it
// follows the manual: it activates the data format with delete filters, makes workers that ignore these take metadata
// from the metastore instead of the bucket, and retries the deletion.
func (s *simulation) rewritten(ctx context.Context) error {
	c := s.live.Load()
	for _, t := range s.model.tenants[steadyTenants:] {
		response, err := s.receipts(ctx, t)
		for _, d := range response.All() {
			if mayNeedRetry(d) {
				err = s.retryRewrites(ctx, c, target{t, d.GetService(), d.Window()})
			}
			if d.GetExpired() { // These objects stay for a day, which is longer than a run.
				d.Expired, d.Receipt = false, &nodev1.Receipt{Checked: 1}
			}
			if d.Emptied() && len(d.GetReceipt().GetRemains()) > 0 {
				err = errors.Join(err, s.followReceipt(ctx, d.Receipt))
			}
			if d.State() != "done" {
				return errors.Join(err, &unmet{rule: RuleObjectGone, detail: fmt.Sprintf("the deletion in %s does not end: %v", t.name, d)})
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *simulation) retryRewrites(ctx context.Context, c *cluster, of target) error {
	s.model.log("the rewrites of %s %s have stopped", of.name, of.service)
	s.footersOff.Store(true)
	state, err := c.state(ctx)
	if err != nil {
		return err
	}
	if !state.GetMap().GetCluster().Supports(clusterv1.FeatureDeleteFilter) {
		_, err = c.operate(ctx, activation())
		return err
	}
	request := of.request()
	request.Retry = true
	_, err = ask(ctx, c.admin.DeleteService, request)
	return err
}

func activation() *nodev1.OperateRequest {
	newest := &raftlogv1.ActivateFormat{Format: clusterv1.MaxFormat}
	return &nodev1.OperateRequest{Action: &nodev1.OperateRequest_ActivateFormat{ActivateFormat: newest}}
}

// holdsDeletedService reports whether an object has data of a service that the cluster knows as deleted. The caller holds the model's lock.
func (o *object) holdsDeletedService() bool {
	for _, dataset := range o.data {
		for _, d := range dataset {
			if slices.ContainsFunc(d.tenant.deletions, func(x *deletion) bool { return x.service != "" && x.removes(d) }) {
				return true
			}
		}
	}
	return false
}
