package router

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// DeleteService records the call.
func (n *fakeNode) DeleteService(ctx context.Context, in *nodev1.DeleteServiceRequest) (*nodev1.DeleteServiceResponse, error) {
	return &nodev1.DeleteServiceResponse{}, n.check(ctx, "DeleteService", in.GetGroupId(), in, in.GetRanges()...)
}

// ListServiceDeletions knows only the service "shop" of the tenant "acme". Like a real group, it lists a service that was
// never deleted only in a preview.
func (n *fakeNode) ListServiceDeletions(
	ctx context.Context, in *nodev1.ListServiceDeletionsRequest,
) (*nodev1.ListServiceDeletionsResponse, error) {
	out := &nodev1.ListServiceDeletionsResponse{}
	err := n.read(ctx, "ListServiceDeletions", in.GetGroupId(), in, in.GetRanges(), func(c *fakeCluster) {
		d := &nodev1.ServiceDeletion{Service: "shop"}
		proto.Merge(d, c.deletions[in.GetRanges()[0].GetKeyspace()])
		if in.GetTenant() == "acme" && (d.Until > 0 || in.GetPreview() == d.Service) {
			out.Deletions = append(out.Deletions, d)
		}
		if whole := c.receipts[in.GetRanges()[0].GetKeyspace()]; whole != nil && in.GetPreview() == "" {
			out.Tenant = proto.CloneOf(whole)
		}
		if in.GetWithBucket() {
			out.BucketKeeps = []string{"versions"}
		}
	})
	return out, err
}

// deletingCluster has one group for the streams and one for the tenants. Its clock shows 9000 ms.
func deletingCluster(t *testing.T, inStreams, inTenant *nodev1.ServiceDeletion) *fakeCluster {
	c := newFakeCluster(t, 2, 1, 1)
	c.activate(t, clusterv1.MaxFormat)
	c.clocks = map[string]*nodev1.WallClock{"n1": {Now: int64(9 * time.Second)}}
	c.deletions = map[clusterv1.Keyspace]*nodev1.ServiceDeletion{clusterv1.Keyspace_KEYSPACE_STREAM: inStreams, tenantSpace: inTenant}
	return c
}

// deleted describes the deletions that the groups got, in order.
func (c *fakeCluster) deleted() (all []string) {
	for _, e := range slices.Concat(c.calls("DeleteService"), c.calls("DeleteTenant")) {
		where := "streams"
		if refer(e.refs, "acme", 0) {
			where = "tenant"
		}
		switch r := e.request.(type) {
		case *nodev1.DeleteServiceRequest:
			d := r.GetDeletion()
			all = append(all, fmt.Sprintf("%s: %s/%s until %d, recorded %t", where, d.Tenant, d.Service, d.Until, r.Recorded))
		case *nodev1.DeleteTenantRequest:
			all = append(all, fmt.Sprintf("%s: %s until %d, recorded %t", where, r.Tenant, r.Until, r.Recorded))
		}
	}
	return all
}

func TestDeleteServiceDeletesOnlyWhenItMay(t *testing.T) {
	type state = nodev1.ServiceDeletion
	deletion := []string{"streams: acme/shop until 9000, recorded false", "tenant: acme/shop until 9000, recorded false"}
	restart := []string{"tenant: acme/shop until 0, recorded false"}
	disabled := "deletion is disabled on this router, because it is irreversible: send the request to a router that runs with -tenants.allow-delete"
	for name, test := range map[string]struct {
		allow, dryRun, retry, force, restoring bool
		before, want                           *state
		code                                   codes.Code
		sent                                   []string
	}{
		"deletion":         {allow: true, before: &state{Blocks: 2}, want: &state{Blocks: 2, Until: 9000}, sent: deletion},
		"second deletion":  {allow: true, before: &state{Until: 5}, want: &state{Until: 9000}, sent: deletion},
		"without the flag": {force: true, before: &state{Blocks: 2}, code: codes.InvalidArgument},
		"during a restore": {allow: true, restoring: true, before: &state{Blocks: 2}, code: codes.InvalidArgument},
		"refused by a group": {
			allow: true, force: true, before: &state{Blocks: 2, Refusal: "no"}, code: codes.InvalidArgument,
		},
		"no data":                  {allow: true, code: codes.NotFound},
		"no data, forced":          {allow: true, force: true, want: &state{Until: 9000}, sent: deletion},
		"dry run":                  {allow: true, dryRun: true, before: &state{Blocks: 2}, want: &state{Blocks: 2}},
		"dry run without the flag": {dryRun: true, before: &state{Blocks: 2}, want: &state{Blocks: 2, Refusal: disabled}},
		"retry of nothing":         {retry: true, before: &state{Blocks: 2}, code: codes.NotFound},
		"retry keeps the cutoff": {
			retry: true, before: &state{Until: 5, Blocks: 2, Stopped: true, Refusal: "no"},
			want: &state{Until: 5, Blocks: 2, Incomplete: true, Refusal: "no"}, sent: restart,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := deletingCluster(t, nil, test.before)
				if test.restoring {
					c.truth.Proto().Cluster.Restoration = &clusterv1.Restoration{State: clusterv1.Restoration_STATE_LOADED}
				}
				got, err := c.start(t, Options{AllowTenantDeletion: test.allow}).admin.DeleteService(t.Context(),
					&adminv1.DeleteServiceRequest{Tenant: "acme", Service: "shop", DryRun: test.dryRun, Retry: test.retry, Force: test.force})
				if test.want != nil {
					test.want.Service = "shop"
				}
				if status.Code(err) != test.code || !proto.Equal(got, test.want) {
					t.Errorf("got %v and %v, want %v and %v", got, err, test.want, test.code)
				}
				if sent := c.deleted(); !slices.Equal(sent, test.sent) {
					t.Errorf("the groups got %q, want %q", sent, test.sent)
				}
			})
		})
	}
}

func TestDeleteTenantDeletesOnlyWhenItMay(t *testing.T) {
	for name, test := range map[string]struct {
		tenant           string
		allow, restoring bool
		sent             []string
	}{
		"deletion": {
			tenant: "acme", allow: true,
			sent: []string{"streams: acme until 9000, recorded false", "tenant: acme until 9000, recorded false"},
		},
		"without the flag": {tenant: "acme"},
		"during a restore": {tenant: "acme", allow: true, restoring: true},
		"no tenant":        {allow: true},
		"not UTF-8":        {tenant: "\xff", allow: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := deletingCluster(t, nil, nil)
				if test.restoring {
					c.truth.Proto().Cluster.Restoration = &clusterv1.Restoration{State: clusterv1.Restoration_STATE_LOADED}
				}
				s := &tenantService{router: c.start(t, Options{AllowTenantDeletion: test.allow})}
				_, err := s.DeleteTenant(t.Context(), &metastorev1.DeleteTenantRequest{TenantId: test.tenant})
				if test.sent == nil {
					wantCode(t, err, codes.InvalidArgument)
				} else if err != nil {
					t.Error(err)
				}
				if sent := c.deleted(); !slices.Equal(sent, test.sent) {
					t.Errorf("the groups got %q, want %q", sent, test.sent)
				}
			})
		})
	}
}

func TestUnrecordedDeletionHasATrailer(t *testing.T) {
	for reason, want := range map[string][]string{"": nil, "no bucket": {"no bucket"}} {
		synctest.Test(t, func(t *testing.T) {
			c, stream := deletingCluster(t, nil, nil), &trailers{}
			c.recording = &nodev1.Recording{Skipped: reason}
			s := &tenantService{router: c.start(t, Options{AllowTenantDeletion: true})}
			ctx := grpc.NewContextWithServerTransportStream(t.Context(), stream)
			_, err := s.DeleteTenant(ctx, &metastorev1.DeleteTenantRequest{TenantId: "acme"})
			if err != nil || !slices.Equal(stream.md[UnrecordedTrailer], want) {
				t.Errorf("got %v and the trailer %v, want %q", err, stream.md, want)
			}
		})
	}
}

// Operators conclude from the total that deleted data is gone, so it must not depend on which group responds last.
func TestServiceDeletionsAddUp(t *testing.T) {
	type state = nodev1.ServiceDeletion
	for name, test := range map[string]struct{ one, other, want *state }{
		"amounts": {
			&state{Until: 5, Blocks: 1, ObjectBytes: 20, ServiceBytes: 3, Tombstoned: 4, Remaining: 60},
			&state{Until: 5, Blocks: 10, ObjectBytes: 200, ServiceBytes: 30, Tombstoned: 40, Remaining: 7},
			&state{Until: 5, Blocks: 11, ObjectBytes: 220, ServiceBytes: 33, Tombstoned: 44, Remaining: 60},
		},
		"one group is stuck": {
			&state{Until: 5, Blocks: 1, Stopped: true, Paused: true, Expired: true, Refusal: "no"}, &state{Until: 5},
			&state{Until: 5, Blocks: 1, Stopped: true, Paused: true, Expired: true, Refusal: "no"},
		},
		"a stuck group has nothing left": {
			&state{Until: 5, Stopped: true, Paused: true}, &state{Until: 5, Blocks: 1}, &state{Until: 5, Blocks: 1},
		},
		"a pause keeps objects": {
			&state{Until: 5, Tombstoned: 1, Paused: true}, &state{Until: 5}, &state{Until: 5, Tombstoned: 1, Paused: true},
		},
		"one group lacks the deletion":  {&state{Until: 5}, nil, &state{Until: 5, Incomplete: true}},
		"one group has an older cutoff": {&state{Until: 5}, &state{Until: 4}, &state{Until: 5, Incomplete: true}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				test.want.Service = "shop"
				for i, c := range []*fakeCluster{deletingCluster(t, test.one, test.other), deletingCluster(t, test.other, test.one)} {
					request := &adminv1.ListServiceDeletionsRequest{Tenant: "acme", WithBucket: i == 1}
					want := &nodev1.ListServiceDeletionsResponse{Deletions: []*state{test.want}, Tenant: &state{}}
					if request.WithBucket {
						want.BucketKeeps = []string{"versions"}
					}
					got, err := c.start(t, Options{}).admin.ListServiceDeletions(t.Context(), request)
					if err != nil || !proto.Equal(got, want) {
						t.Errorf("got %v and %v, want %v", got, err, want)
					}
				}
			})
		})
	}
}

func TestReceiptsAddUp(t *testing.T) {
	type state = nodev1.ServiceDeletion
	checked := &nodev1.Receipt{Checked: 7001}
	for _, test := range []struct {
		inStreams, inTenant *state
		want                string
		preview             codes.Code
	}{
		{&state{}, &state{}, "", codes.NotFound},
		{&state{Blocks: 1, Segments: 1}, &state{}, "", codes.OK},
		{&state{}, &state{Expired: true}, "", codes.OK},
		{&state{Until: 5, GoneBy: 1}, &state{}, "incomplete", codes.OK},
		{&state{Until: 5}, &state{Until: 5, Blocks: 1}, "incomplete", codes.OK},
		{&state{Until: 5, Blocks: 1, Segments: 1}, &state{Until: 5, GoneBy: 1}, "hidden, compacting segments", codes.OK},
		{&state{Until: 5, Tombstoned: 1}, &state{Until: 5, GoneBy: 1}, "removed, deleting objects", codes.OK},
		{&state{Until: 5}, &state{Until: 5, Expired: true, GoneBy: 1}, "removed, expired objects stay for a day", codes.OK},
		{&state{Until: 5, GoneBy: 7001}, &state{Until: 5, GoneBy: 1}, "removed, checking the bucket", codes.OK}, // These are of 0.8.0.
		{&state{Until: 5}, &state{Until: 5, Receipt: &nodev1.Receipt{Remains: []string{"v1"}}}, "removed, but objects remain", codes.OK},
		{&state{Until: 5}, &state{Until: 5, Receipt: &nodev1.Receipt{Unchecked: "none"}}, "removed, bucket not checked", codes.OK},
		{&state{Until: 5, Tombstoned: 1}, &state{Until: 5, Receipt: checked}, "removed, deleting objects", codes.OK},
		{&state{Until: 6}, &state{Until: 5, Receipt: checked}, "incomplete", codes.OK},
		{&state{Until: 5}, &state{Until: 5, Receipt: checked}, "done (bucket checked at 1970-01-01T00:00:07Z)", codes.OK},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := deletingCluster(t, nil, nil)
			c.receipts = map[clusterv1.Keyspace]*state{clusterv1.Keyspace_KEYSPACE_STREAM: test.inStreams, tenantSpace: test.inTenant}
			admin, got := c.start(t, Options{AllowTenantDeletion: true}).admin, ""
			response, err := admin.ListServiceDeletions(t.Context(), &adminv1.ListServiceDeletionsRequest{Tenant: "acme"})
			for _, d := range response.All() {
				got += d.State() + d.Estimate()
			}
			if got != test.want || err != nil || response.GetTenant() == nil || len(response.GetDeletions()) > 0 {
				t.Errorf("%v and %v: got %q, %v, %v, want %q", test.inStreams, test.inTenant, got, response, err, test.want)
			}
			for force, want := range map[bool]codes.Code{false: test.preview, true: codes.OK} {
				_, err := admin.DeleteService(t.Context(), &adminv1.DeleteServiceRequest{Tenant: "acme", PreviewTenant: true, DryRun: true, Force: force})
				if status.Code(err) != want || len(c.deleted()) > 0 {
					t.Errorf("%v and %v: the preview returns %v, and sends %q", test.inStreams, test.inTenant, err, c.deleted())
				}
			}
		})
	}
}

// A large tenant's group needs longer than the router's own timeout, and keeps what each attempt has deleted.
func TestDeletionWaitsAsLongAsItsCaller(t *testing.T) {
	for timeout, succeeds := range map[time.Duration]bool{time.Minute: true, 20 * time.Second: false} {
		synctest.Test(t, func(t *testing.T) {
			c, began := deletingCluster(t, nil, nil), time.Now()
			c.status = []*nodev1.GroupReplica{{GroupId: 2, LeaderReplicaId: 1}, {GroupId: 3, LeaderReplicaId: 1}}
			c.before = func(e entry) error {
				if e.call != "DeleteTenant" || !refer(e.refs, "acme", 0) {
					return nil
				}
				select {
				case <-e.ctx.Done():
					return status.FromContextError(e.ctx.Err()).Err()
				case <-time.After(time.Until(began.Add(30 * time.Second))):
					return nil
				}
			}
			s := &tenantService{router: c.start(t, Options{AllowTenantDeletion: true})}
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			_, err := s.DeleteTenant(ctx, &metastorev1.DeleteTenantRequest{TenantId: "acme"})
			if (err == nil) != succeeds || ctx.Err() != nil || time.Since(began) < 19*time.Second {
				t.Errorf("with a timeout of %s the call returns after %s: %v", timeout, time.Since(began), err)
			}
			if err != nil && !strings.Contains(err.Error(), "the nodes complete it") {
				t.Errorf("the error lacks advice: %v", err)
			}
		})
	}
}

// The nodes complete whatever one group has accepted, so only a refusal by all may look like one.
func TestRefusalAfterAnAcceptanceIsPartial(t *testing.T) {
	for _, partial := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := deletingCluster(t, nil, &nodev1.ServiceDeletion{Blocks: 1})
			c.before = func(e entry) error {
				if e.call == "DeleteService" && (!partial || refer(e.refs, "acme", 0)) {
					return status.Error(codes.InvalidArgument, "refused")
				}
				return nil
			}
			request := &adminv1.DeleteServiceRequest{Tenant: "acme", Service: "shop"}
			_, err := c.start(t, Options{AllowTenantDeletion: true}).admin.DeleteService(t.Context(), request)
			if err == nil || strings.Contains(err.Error(), "see skerry tenants deletions acme;") != partial {
				t.Errorf("partial: %t; got %v", partial, err)
			}
		})
	}
}

func TestDeleteUntilDeletesOnlyWhenItMay(t *testing.T) {
	both := func(what string) []string {
		return []string{"streams: " + what + ", recorded false", "tenant: " + what + ", recorded false"}
	}
	for name, test := range map[string]struct {
		service                                string
		until                                  uint64
		disabled, dryRun, restoring, oldFormat bool
		recording                              *nodev1.Recording
		code                                   codes.Code
		sent, steps                            []string
	}{
		"tenant":                {until: 9000, sent: both("acme until 9000")},
		"service":               {service: "shop", until: 5, sent: both("acme/shop until 5")},
		"dry run":               {until: 5, dryRun: true},
		"without the flag":      {until: 5, disabled: true, code: codes.InvalidArgument},
		"no cutoff":             {code: codes.InvalidArgument},
		"in the future":         {until: 9001, code: codes.InvalidArgument},
		"during a restore":      {until: 5, restoring: true, code: codes.InvalidArgument},
		"tenant in old format":  {until: 5, oldFormat: true, sent: both("acme until 5")},
		"service in old format": {service: "shop", until: 5, oldFormat: true, code: codes.FailedPrecondition},
		"no bucket": {
			until: 5, recording: &nodev1.Recording{Skipped: "no bucket"}, sent: both("acme until 5"), steps: []string{"no bucket"},
		},
		"the record fails": {
			until: 5, recording: &nodev1.Recording{Error: "down"}, sent: both("acme until 5"), code: codes.FailedPrecondition,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := deletingCluster(t, nil, nil)
				c.recording = test.recording
				if test.oldFormat {
					c.activate(t, clusterv1.FeatureServiceDeletion.Format()-1)
				}
				if test.restoring {
					c.truth.Proto().Cluster.Restoration = &clusterv1.Restoration{State: clusterv1.Restoration_STATE_LOADED}
				}
				d := &raftlogv1.DeletedService{Tenant: "acme", Service: test.service, Until: test.until}
				operation := &nodev1.OperateRequest{DryRun: test.dryRun, Action: &nodev1.OperateRequest_DeleteUntil{DeleteUntil: d}}
				r := c.start(t, Options{AllowTenantDeletion: !test.disabled})
				got, err := r.admin.Operate(t.Context(), &adminv1.OperateRequest{Operation: operation})
				if status.Code(err) != test.code || !slices.Equal(got.GetOutcome().GetSteps(), test.steps) {
					t.Errorf("got %v and %v, want %v and the steps %q", got, err, test.code, test.steps)
				}
				if sent := c.deleted(); !slices.Equal(sent, test.sent) {
					t.Errorf("the groups got %q, want %q", sent, test.sent)
				}
			})
		})
	}
}

// A retry of rewrites and the repetition of a record have no new cutoff, so their errors must not name one.
func TestOnlyNewDeletionsAdviseACutoff(t *testing.T) {
	for until, recorded := range map[uint64]bool{0: false, 5: true} {
		synctest.Test(t, func(t *testing.T) {
			c := deletingCluster(t, nil, nil)
			c.before = func(e entry) error {
				if e.call == "DeleteService" {
					return status.Error(codes.Internal, "broken")
				}
				return nil
			}
			d := &raftlogv1.DeletedService{Tenant: "acme", Service: "shop", Until: until}
			if _, err := c.start(t, Options{}).admin.Delete(t.Context(), d, recorded); err == nil || strings.Contains(err.Error(), "-until") {
				t.Errorf("%v: %v", d, err)
			}
		})
	}
}
