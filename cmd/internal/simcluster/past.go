package simcluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/harness/history"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/router"
)

// This file gives a run the weeks of compacted blocks that a real cluster has.

const (
	day = 24 * time.Hour
	// firstPeriod is the first retention period of the tenants that are not steady. No data is older than pastLength.
	firstPeriod, pastLength = 21 * day, 30 * day
)

// writePast adds the old blocks of all tenants. The oldest ones expire when the run's first partition ends.
func (s *simulation) writePast(ctx context.Context) (err error) {
	for _, t := range s.model.tenants {
		for i, age := range []time.Duration{day, 7 * day, 12 * day} {
			err = errors.Join(err, s.addMergeable(ctx, t, 1+uint32(i%shards), age))
		}
		for i, age := range []time.Duration{firstPeriod + 2*time.Hour, firstPeriod + time.Hour, 14 * day, 3 * day} {
			err = errors.Join(err, s.addPast(ctx, t, 1+uint32(i%shards), s.model.sentBefore(t, age)))
		}
		// One block spans five days, and a worker has failed to delete its last source.
		first := s.model.sentBefore(t, 10*day)
		last := s.model.sentBefore(t, 5*day)
		_, failed := s.uploadPast(ctx, t, 1, 2, last)
		err = errors.Join(err, failed, s.addPast(ctx, t, 1, append(first, last...)))
		if t.lane >= steadyTenants {
			s.model.locked(func() {
				t.period = firstPeriod
				t.approved = firstPeriod
			})
			// One of the oldest blocks also has new data, so that the blocks around it must expire one by one.
			outlier := append(s.model.sentBefore(t, firstPeriod+3*time.Hour), s.model.sentBefore(t, 2*day)...)
			err = errors.Join(err, s.buryPast(ctx, t), s.addPast(ctx, t, 2, outlier))
		}
	}
	return err
}

// sentBefore creates a profile of each of a tenant's services, with the given age at the start of the run.
func (m *model) sentBefore(t *tenant, age time.Duration) (data []*datum) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for service := range services {
		data = append(data, t.send(service, m.start.Add(-age).Truncate(time.Millisecond)))
	}
	return data
}

func (s *simulation) uploadPast(ctx context.Context, t *tenant, shard, level uint32, data []*datum) (*metastorev1.BlockMeta, error) {
	return s.upload(ctx, ulid.MustNewDefault(data[0].made), t.name, shard, level, contentOf(data), fmt.Sprint(data))
}

func (s *simulation) addPast(ctx context.Context, t *tenant, shard uint32, data []*datum) error {
	block, err := s.uploadPast(ctx, t, shard, 3, data)
	if err != nil {
		return err
	}
	call := s.model.offset(time.Now())
	var trailer metadata.MD
	var refused error
	err = await(ctx, time.Minute, func() error {
		err := s.add(ctx, block, grpc.Trailer(&trailer))
		if status.Code(err) == codes.InvalidArgument { // A worker is deleting the partition. Clients do not retry this code.
			refused = err
			return nil
		}
		return err
	})
	if err := errors.Join(err, refused); err != nil {
		return err
	}
	if reasons := trailer.Get(router.IgnoredTrailer); len(reasons) > 0 {
		// The cluster has not taken the object. Queries must still find the data, unless a deletion or removal explains its absence.
		s.model.touch(objectOf(block), "is ignored, because "+reasons[0], func(*object) { markStored(data) })
	} else {
		s.model.acknowledge(block, data)
	}
	for _, d := range data {
		s.model.steady.Add(history.Add{Datum: d.Datum, Point: shard, Call: call, Return: s.model.offset(time.Now())})
	}
	return nil
}

// buryPast writes a block that expired before the run, and imports its partition's tombstone, which is soon due.
func (s *simulation) buryPast(ctx context.Context, t *tenant) error {
	data := s.model.sentBefore(t, firstPeriod+2*day)
	block, err := s.uploadPast(ctx, t, 1, 3, data)
	if err != nil {
		return err
	}
	// An object that is newer than a restored state cannot have expired before it, so a catch-up would add it.
	s.model.bucket.backdate(objectOf(block), data[0].made)
	s.model.touch(objectOf(block), "has expired", func(*object) {
		for _, d := range data {
			d.due = s.model.start.Add(-day)
			d.expired = d.due
		}
	})
	request := &adminv1.ImportTombstonesRequest{Tombstones: []*metastorev1.Tombstones{{Shard: &metastorev1.ShardTombstone{
		Name: "past of " + t.name, Tenant: t.name, Shard: 1,
		Timestamp: data[0].made.Truncate(partition).UnixNano(), Duration: int64(partition),
	}}}}
	_, err = ask(ctx, s.live.Load().admin.ImportTombstones, request)
	return err
}

// agePast deletes the objects of weeks-old blocks soon after retention has removed them. Workers would do so only a day
// later, so no backup of a short run would list a block that has expired and lost its object.
func (s *simulation) agePast(ctx context.Context) {
	for sleep(ctx, time.Minute) {
		call := time.Now()
		expired, _ := s.live.Load().expired(ctx) // The next round covers the groups that do not respond.
		for name := range expired {
			at, _ := blockobject.Parse(name)
			if time.Since(at.ID.Timestamp()) < firstPeriod {
				continue
			}
			s.model.touch(name, "is due for deletion", func(o *object) {
				if !s.model.readds.since(call) && !s.model.restores.since(call) {
					o.lose()
					s.model.bucket.spoil(name, nil)
				}
			})
		}
	}
}
