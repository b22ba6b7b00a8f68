package admin

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

// CheckNotRestoring refuses a deletion or a removal during a restore, because the catch-up compares blocks that it would change.
func (s *Service) CheckNotRestoring(ctx context.Context, call fanout.Call) error {
	if done, err := s.mapSays(ctx, call, func(c *clusterv1.Cluster) bool { return !c.GetRestoration().Open() }); done || err != nil {
		return err
	}
	return status.Error(codes.InvalidArgument, "the cluster was restored, and nothing can be deleted until its index has caught up "+
		"with the bucket: complete the restore as skerry doctor shows, and then repeat the command")
}

// Delete applies the deletion of a service, or of a whole tenant if the service is empty, in all groups that may have its
// data. The parameter recorded says that the deletion comes from its record in the bucket.
//
// The streams come first. A stream's group that does not know of the deletion yet may compact segments from before and
// after the cutoff into one block. The tenant's group would refuse that block if it already knew of the deletion.
func (s *Service) Delete(ctx context.Context, d *raftlogv1.DeletedService, recorded bool) error {
	call, places := fanout.DeleteServiceCall, placesOf(d.Tenant)
	switch {
	case d.Service == "":
		call = fanout.DeleteTenantCall
	case d.Until == 0: // This only restarts the rewriting of the tenant's own blocks.
		places = places[1:]
	}
	send := func(ctx context.Context, node nodev1.NodeServiceClient, p fanout.Part) (fanout.Take, error) {
		if d.Service != "" {
			_, err := node.DeleteService(ctx, &nodev1.DeleteServiceRequest{GroupId: p.Group, Ranges: p.Refs, Deletion: d, Recorded: recorded})
			return nil, err
		}
		request := &nodev1.DeleteTenantRequest{GroupId: p.Group, Ranges: p.Refs, Tenant: d.Tenant, Until: d.Until, Recorded: recorded}
		_, err := node.DeleteTenant(ctx, request)
		return nil, err
	}
	for _, where := range places {
		if err := s.fanout.Run(ctx, call, s.options.LongBudget/2, []fanout.Span{where}, send); err != nil {
			return err
		}
	}
	return nil
}

// repeatDeletion applies a deletion that the directory's leader has read from its record.
func (s *Service) repeatDeletion(ctx context.Context, d *raftlogv1.DeletedService) error {
	if d.Service != "" {
		if err := s.needsFormat(ctx, clusterv1.FeatureServiceDeletion, fanout.DeleteServiceCall, "deleting a service"); err != nil {
			return err
		}
	}
	return s.Delete(ctx, d, true)
}
