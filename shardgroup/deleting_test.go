package shardgroup_test

import (
	"slices"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/recorder/records"
)

// deleteIn deletes a tenant, or a service if the deletion names one. If recorded is set, the deletion repeats a record.
// If the response says that no record could be written, deleteIn returns that as FAILED_PRECONDITION.
func (s *single) deleteIn(keyspace clusterv1.Keyspace, d records.Deletion, recorded bool) error {
	if d.Service == "" {
		response, err := s.Service().DeleteTenant(s.t.Context(), &nodev1.DeleteTenantRequest{
			GroupId: dataGroup, Ranges: s.whole(keyspace), Tenant: d.Tenant, Until: d.Until, Recorded: recorded,
		})
		return orUnrecorded(err, response.GetRecording())
	}
	request := s.serviceDeletion(d.Tenant, d.Service, d.Cutoff())
	request.Ranges = s.whole(keyspace)
	request.Recorded = recorded
	response, err := s.Service().DeleteService(s.t.Context(), request)
	return orUnrecorded(err, response.GetRecording())
}

func orUnrecorded(err error, recording *nodev1.Recording) error {
	if recording.GetError() != "" {
		return status.Error(codes.FailedPrecondition, recording.GetError())
	}
	return err
}

// finds reports whether a query finds data of a tenant.
func (s *single) finds(tenant string) bool {
	counts, err := sourcesFound(s.t.Context(), s.Node, s.ranges, tenant)
	s.check(err)
	return len(counts) > 0
}

func TestDeletionsAreRecordedOrRefused(t *testing.T) {
	slowtest.Skip(t)
	const tenants, streams = clusterv1.Keyspace_KEYSPACE_TENANT, clusterv1.Keyspace_KEYSPACE_STREAM
	for _, service := range []string{"", "cart"} {
		onSingle(t, func(t *testing.T, s *single) {
			// try deletes the only block of a new tenant, and checks the response, the index and the bucket.
			try := func(tenant string, keyspace clusterv1.Keyspace, until time.Time, recorded bool, code codes.Code, hides, writes bool) {
				t.Helper()
				block := servicesBlock(tenant, blockTime, "cart")
				if keyspace == streams {
					block = testBlock(0, "", 1, 0, tenant)
				}
				s.add(block)
				d := records.Deletion{Tenant: tenant, Service: service, Until: ulid.Timestamp(until)}
				before := len(s.records())
				err := s.deleteIn(keyspace, d, recorded)
				stored := s.records()
				if status.Code(err) != code || s.finds(tenant) == hides || (len(stored) > before) != writes {
					t.Errorf("%s: %v; queries find the data: %v; the records are %v", d, err, s.finds(tenant), stored)
				}
				if writes && stored[records.Record{Deletion: &d}.ID()].Deletion == nil {
					t.Errorf("%s: the record is wrong: %v", d, stored)
				}
			}
			try("in its range", tenants, blockTime, false, codes.OK, true, true)
			try("in segments", streams, blockTime, false, codes.OK, true, false)
			try("before its data", tenants, blockTime.Add(-time.Millisecond), false, codes.OK, false, true)
			if service != "" {
				try("only a retry", tenants, time.UnixMilli(0), false, codes.OK, false, false)
			}
			try("in the future", tenants, time.Now().Add(time.Hour), false, codes.InvalidArgument, false, false)

			s.bucket.failing.Store(true)
			try("during an outage", tenants, blockTime, false, codes.FailedPrecondition, true, false)
			s.bucket.failing.Store(false)

			s.setRestoring(true)
			try("during a restore", tenants, blockTime, false, codes.Unavailable, false, false)
			try("by a restore", tenants, blockTime, true, codes.OK, true, false)
			s.setRestoring(false)

			if service != "" {
				s.check(s.Pretend(func(c *clusterv1.Cluster) { c.ActiveVersion = clusterv1.FeatureServiceDeletion.Format() - 1 }))
				try("in an old format", tenants, blockTime, false, codes.Unavailable, false, false)
				s.check(s.Pretend(func(c *clusterv1.Cluster) { c.ActiveVersion = clusterv1.MaxFormat }))
				s.mirror()
				try("beside a mirror", tenants, blockTime, false, codes.InvalidArgument, false, false)
			}
		})
	}
}

// removalOf returns the record of a block's removal, or nil.
func (s *single) removalOf(block *metastorev1.BlockMeta) *records.Removal {
	removal := &records.Removal{Tenant: block.TenantName(), Shard: block.GetShard(), Block: block.GetId()}
	return s.records()[records.Record{Removal: removal}.ID()].Removal
}

func TestRemovalsAreRecordedFirst(t *testing.T) {
	onSingle(t, func(t *testing.T, s *single) {
		block := servicesBlock("anna", blockTime, "cart")
		remove := func(when string, code codes.Code, listed, recorded bool) {
			t.Helper()
			_, err := s.Service().RemoveBlocks(t.Context(), s.removal(block))
			if status.Code(err) != code || s.lists(block) != listed || (s.removalOf(block) != nil) != recorded {
				t.Fatalf("%s: %v; listed: %v; the record is %+v", when, err, s.lists(block), s.removalOf(block))
			}
		}
		s.store(block)
		remove("before the add", codes.OK, false, false)
		s.add(block)
		s.bucket.failing.Store(true)
		remove("during an outage", codes.FailedPrecondition, true, false)
		s.bucket.failing.Store(false)
		s.setRestoring(true)
		remove("during a restore", codes.Unavailable, true, false)
		s.setRestoring(false)
		remove("afterwards", codes.OK, false, true)
		if s.removalOf(block).ObjectKept || !slices.Equal(s.tombstoned(), []string{"anna"}) {
			t.Errorf("the record is %+v, and %v have tombstones", s.removalOf(block), s.tombstoned())
		}

		block = servicesBlock("bert", blockTime, "cart", "shop")
		s.add(block)
		s.deleteService("bert", "cart", blockTime)
		s.passes(1)
		remove("while a job has the block", codes.OK, true, false)
	})
}

// A block that was forgotten keeps its object, and its record ends when it is added again. One that was replaced stays out.
func TestForgottenBlocksKeepTheirObjects(t *testing.T) {
	onSingle(t, func(t *testing.T, s *single) {
		replaced := servicesBlock("bert", blockTime, "cart")
		for _, block := range []*metastorev1.BlockMeta{servicesBlock("anna", blockTime, "cart"), testBlock(0, "", 1, 0, "anna"), replaced} {
			s.store(block)
			s.add(block)
			request := s.removal(block)
			request.Cause = nodev1.RemovalCause_REMOVAL_CAUSE_DUPLICATE
			request.Blocks.Replaced = block == replaced
			_, err := s.Service().ForgetBlocks(t.Context(), request)
			s.check(err)
			record := s.removalOf(block)
			if s.lists(block) || len(s.tombstoned()) > 0 || record == nil || !record.ObjectKept || !record.Duplicate {
				t.Errorf("%q: listed: %v; %v have tombstones; the record is %+v", block.TenantName(), s.lists(block), s.tombstoned(), record)
			}
			again := addRequest(t, s.ranges, block)
			again.FromClient = block.TenantName() != "" // A segment-writer's add leaves the record to the next review.
			response, err := s.Service().AddBlock(t.Context(), again)
			s.check(err)
			if want := block != replaced; response.GetAdded() != want || (s.removalOf(block) == nil) != want {
				t.Errorf("%q: added again: %v; the record is %+v", block.TenantName(), response.GetAdded(), s.removalOf(block))
			}
		}
	})
}

// Only the blocks that hold a deleted service from before its cutoff are removed or rewritten.
func TestRewritesTakeOnlyDeletedData(t *testing.T) {
	slowtest.Skip(t)
	for _, format := range []uint32{clusterv1.FeatureDeleteFilter.Format() - 1, clusterv1.MaxFormat} {
		onSingle(t, func(t *testing.T, s *single) {
			s.check(s.Pretend(func(c *clusterv1.Cluster) {
				c.ActiveVersion = format
				c.Settings = nil // Merging is off.
			}))
			minute := func(n time.Duration) time.Time { return blockTime.Add(n * time.Minute) }
			emptied := servicesBlock("anna", minute(0), "cart", "mail")
			mixed := servicesBlock("anna", minute(5), "cart", "mail", "shop")
			s.add(emptied, mixed, servicesBlock("anna", minute(1), "shop"), servicesBlock("anna", minute(6), "cart"))
			s.add(servicesBlock("bert", minute(0), "cart"))
			s.deleteService("anna", "mail", minute(2))
			s.deleteService("anna", "cart", minute(5))
			s.passes(1)

			held := tombstones(t, s.Node)
			if len(held) != 1 || !slices.Equal(held[0].GetTombstone().GetBlocks().GetBlocks(), []string{emptied.GetId()}) {
				t.Errorf("the tombstones are %v, want one of block %s", held, emptied.GetId())
			}
			want := &metastorev1.CompactionJob{Tenant: "anna", Shard: singleShard, CompactionLevel: 3, SourceBlocks: []string{mixed.GetId()}}
			want.Name = metastorev1.JobName(want.SourceBlocks, "anna", singleShard, 3)
			if format == clusterv1.MaxFormat {
				want.DeleteFilter = metastorev1.FilterOf([]string{"cart"})
			}
			jobs := slices.DeleteFunc(s.handOut(), func(job *metastorev1.CompactionJob) bool { return len(job.GetSourceBlocks()) == 0 })
			if len(jobs) != 1 || !proto.Equal(jobs[0], want) {
				t.Errorf("in format %d the jobs are %v, want %v", format, jobs, want)
			}
		})
	}
}

// A deletion goes on after its first scan: with a further service, and with a block that arrives late.
func TestRewritesFindLaterWork(t *testing.T) {
	onSingle(t, func(t *testing.T, s *single) {
		first, second := servicesBlock("anna", blockTime, "cart"), servicesBlock("anna", blockTime.Add(time.Second), "shop")
		s.add(first, second)
		s.deleteService("anna", "cart", time.Now())
		s.passes(2)
		s.deleteService("anna", "shop", time.Now())
		s.passes(1)
		late := servicesBlock("anna", blockTime.Add(time.Minute), "cart")
		s.add(late)
		s.passes(2)
		if got := s.tombstoned(); len(got) != 3 {
			t.Errorf("%d of 3 blocks were removed", len(got))
		}
	})
}

// A catch-up compares the blocks that a rewrite would change, and a mirror's other metastore still lists them.
func TestRewritesWaitForRestoresAndMirrors(t *testing.T) {
	onSingle(t, func(t *testing.T, s *single) {
		s.add(servicesBlock("anna", blockTime, "cart"))
		s.deleteService("anna", "cart", blockTime)
		wantRemoved := func(when string, want int) {
			if s.passes(3); len(s.tombstoned()) != want {
				t.Fatalf("%s: %v have tombstones", when, s.tombstoned())
			}
		}
		s.setRestoring(true)
		wantRemoved("during a restore", 0)
		s.mirror()
		s.setRestoring(false)
		wantRemoved("beside a mirror", 0)
		s.setOwner(s.ClusterID(), "")
		wantRemoved("afterwards", 1)
	})
}
