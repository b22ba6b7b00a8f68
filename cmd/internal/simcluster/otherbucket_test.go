package simcluster

import (
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/cmd/internal/repair"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// The simulated nodes check objects twice as often as by default, so probeTime stands for 10 s, and reportTime for a minute.
const probeTime, reportTime = 5 * time.Second, 30 * time.Second

// addSegment adds a segment, and returns its name.
func (s scene) addSegment(c *cluster) string {
	names := s.addBlocks(c, 0, 1)
	return names[len(names)-1]
}

// addElsewhere adds a segment whose object the nodes do not find, and waits for their probes. It returns a function that
// puts the object in place.
func (s scene) addElsewhere(c *cluster) (putBack func()) {
	name := s.addSegment(c)
	content, err := s.objects.Get(s.life, name, 1<<20)
	s.must(err, s.objects.Delete(s.life, name))
	time.Sleep(reportTime / 4)
	return func() { s.must(s.objects.Put(s.life, name, content)) }
}

func (s scene) wantDiffers(c *cluster, wait time.Duration, want bool, when string) {
	s.t.Helper()
	time.Sleep(wait)
	state, err := c.state(s.life)
	s.must(err)
	if finds(state, "bucket-differs") != want {
		s.t.Fatalf("%s: want bucket-differs: %t, but the findings are %v", when, want, state.GetFindings())
	}
}

func TestWrongPrefixIsNotTakenForLostObjects(t *testing.T) {
	slowtest.Skip(t)
	play(t, clusterv1.MaxFormat, func(s scene, c *cluster) {
		old := s.addBlocks(c, 3, 1)[0]
		content, err := s.objects.Get(s.life, old, 1<<20)
		s.must(err, s.objects.Delete(s.life, old))
		s.wantBroken(c, walkTime, "before any segment", "object-absent", old)

		putBack := []func(){s.addElsewhere(c), s.addElsewhere(c), s.addElsewhere(c)}
		s.wantDiffers(c, reportTime/4, true, "after three segments")
		s.wantBroken(c, 0, "while the settings differ")
		for _, options := range []repair.RemoveOptions{{DryRun: true}, {}} {
			if _, err := s.remove(c, options, old); err == nil || !strings.Contains(err.Error(), "storage settings differ") {
				s.t.Fatalf("block remove with %+v: %v", options, err)
			}
		}

		s.model.bucket.fault.Store(&bucketFault{failed: 1})
		s.wantDiffers(c, 2*time.Minute, true, "during an outage")
		s.model.bucket.fault.Store(&bucketFault{})
		s.failJobs(c, 1)
		s.changeLeaders(c)
		s.wantBroken(c, walkTime, "long after the last segment")
		s.wantDiffers(c, 0, true, "long after the last segment")

		// The folder is mounted, and no writer runs.
		for _, put := range putBack {
			put()
		}
		s.must(s.objects.Put(s.life, old, content))
		s.wantDiffers(c, 2*probeTime, false, "with the objects in place")
		s.wantBroken(c, 0, "with the objects in place")

		// The writers get the right settings, and their earlier segments stay where they are.
		for range 4 {
			s.addElsewhere(c)
		}
		s.wantDiffers(c, 0, true, "after four more segments")
		s.addSegment(c)
		s.wantDiffers(c, 2*probeTime, false, "after a segment in the right place")
	})
}

// A node that has given its stream away sees no new segment, and must not report the old settings for ever.
func TestWrongPrefixIsForgottenWithTheStream(t *testing.T) {
	slowtest.Skip(t)
	play(t, clusterv1.MaxFormat, func(s scene, c *cluster) {
		for range 4 {
			s.addElsewhere(c)
		}
		s.wantDiffers(c, 0, true, "at first")
		for range 6 {
			c.addNode().start()
		}
		time.Sleep(10 * time.Minute)
		s.addSegment(c)
		s.wantDiffers(c, 2*probeTime, false, "after a segment in the right place")
	})
}

func TestRightPrefixRaisesNoAlarm(t *testing.T) {
	slowtest.Skip(t)
	play(t, clusterv1.MaxFormat, func(s scene, c *cluster) {
		for range 2 {
			s.addElsewhere(c)
			s.addElsewhere(c)
			s.wantDiffers(c, reportTime, false, "with two lost segments in a row")
			s.addSegment(c)
			time.Sleep(2 * probeTime)
		}

		for range 4 {
			s.addSegment(c)
			s.model.bucket.fault.Store(&bucketFault{failed: 1})
			s.wantDiffers(c, reportTime, false, "during an outage")
			s.model.bucket.fault.Store(&bucketFault{})
		}

		// An index that lags, as that of a clone does, lists segments that have been compacted and deleted.
		time.Sleep(20 * time.Minute)
		for shard := range uint32(4) {
			s.addDeleted(c, 2+shard, 15*time.Minute)
		}
		s.wantDiffers(c, 2*reportTime, false, "with old segments that are gone")
	})
}

// addDeleted adds a segment of the given age that has no object.
func (s scene) addDeleted(c *cluster, shard uint32, age time.Duration) {
	data := contentOf(s.model.sentBefore(s.model.tenants[steadyTenants], age))
	block, err := s.upload(s.life, ulid.MustNewDefault(time.Now().Add(-age)), "", shard, 0, data, "a test")
	s.must(err, s.objects.Delete(s.life, objectOf(block)))
	_, err = ask(s.life, c.index.AddBlock, &metastorev1.AddBlockRequest{Block: block})
	s.must(err)
}
