package simcluster

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/migrate/mirror"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/internal/mirrorstate"
	"github.com/skerrydb/skerry/planner/doctor"
	"github.com/skerrydb/skerry/proto/adaptiveplacement"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// mirrorScene is a scene with a Skerry cluster and a stand-in for Pyroscope's metastore. The source has one compacted block.
type mirrorScene struct {
	scene
	sw            *switchover
	skerry, stock *cluster
	owner         *tenant
	first         *metastorev1.BlockMeta
	// tamper changes the blocks that Pyroscope's metastore returns.
	tamper atomic.Pointer[func(*metastorev1.BlockMeta)]
	// Calls on the connection dead get no response. used is the connection of the last call.
	dead, used atomic.Pointer[grpc.ClientConn]
}

const toSkerry, toPyroscope = true, false

func playMirror(t *testing.T, direction bool, script func(*mirrorScene)) {
	slowtest.Skip(t)
	play(t, clusterv1.MaxFormat, func(base scene, c *cluster) {
		s := &mirrorScene{scene: base, skerry: c, owner: base.model.tenants[steadyTenants]}
		s.stock = s.newStock()
		s.sw = s.newSwitchover(s.stock, c)
		if direction == toPyroscope {
			s.sw.from, s.sw.to = c, s.stock
		}
		s.sw.intercept = append(s.sw.intercept, s.intercept)
		s.first = s.put(s.sw.from, s.write(3, s.profiles(s.owner)))
		script(s)
	})
}

func (s *mirrorScene) newStock() *cluster {
	stock, err := s.install(s.life, 1, Plan{Format: clusterv1.MaxFormat, Groups: 1})
	s.must(err)
	return stock
}

func (s *mirrorScene) intercept(ctx context.Context, method string, request, response any, c *grpc.ClientConn, invoke grpc.UnaryInvoker,
	options ...grpc.CallOption) error {
	if s.used.Store(c); s.dead.Load() == c {
		<-ctx.Done()
		return status.FromContextError(ctx.Err()).Err()
	}
	err := invoke(ctx, method, request, response, c, options...)
	if r, lists := response.(interface {
		GetBlocks() []*metastorev1.BlockMeta
	}); lists {
		for _, block := range r.GetBlocks() {
			if tamper := s.tamper.Load(); tamper != nil {
				(*tamper)(block)
			}
		}
	}
	return err
}

// rename makes Pyroscope's metastore return another text for all names with a prefix.
func (s *mirrorScene) rename(prefix, wrong string) {
	s.tamper.Store(new(func(block *metastorev1.BlockMeta) {
		for i, text := range block.StringTable {
			if strings.HasPrefix(text, prefix) {
				block.StringTable[i] = wrong
			}
		}
	}))
}

// profiles returns one new profile for each tenant, after a second has passed.
func (s *mirrorScene) profiles(tenants ...*tenant) (data []*datum) {
	time.Sleep(time.Second)
	for _, t := range tenants {
		d := &datum{tenant: t, service: "service-0", made: time.Now()}
		d.Lane, d.Serial = t.lane, uint32(len(t.data))
		t.data, data = append(t.data, d), append(data, d)
	}
	return data
}

// write writes a block's object. Its id has the time of the first profile.
func (s *mirrorScene) write(level uint32, data ...[]*datum) *metastorev1.BlockMeta {
	all, datasets, tenant := slices.Concat(data...), content{}, ""
	for _, d := range all {
		datasets.add(d)
	}
	if level > 0 {
		tenant = all[0].tenant.name
	}
	block, err := s.upload(s.life, ulid.MustNewDefault(all[0].made), tenant, 1, level, datasets, "a test")
	s.must(err)
	return block
}

func (s *mirrorScene) put(c *cluster, block *metastorev1.BlockMeta) *metastorev1.BlockMeta {
	_, err := ask(s.life, c.index.AddBlock, &metastorev1.AddBlockRequest{Block: block})
	s.must(err)
	return block
}

// lose takes blocks out of the index of Pyroscope's metastore.
func (s *mirrorScene) lose(blocks ...*metastorev1.BlockMeta) {
	for _, b := range blocks {
		list := &raftlogv1.RemoveBlocks{Tenant: b.TenantName(), Shard: b.Shard, Blocks: []string{b.Id}}
		_, err := ask(s.life, s.stock.admin.ForgetBlocks, &adminv1.RemoveBlocksRequest{Blocks: list})
		s.must(err)
	}
}

func (s *mirrorScene) lookUp(c *cluster, b *metastorev1.BlockMeta) *metastorev1.BlockMeta {
	list := &metastorev1.BlockList{Tenant: b.TenantName(), Shard: b.Shard, Blocks: []string{b.Id}}
	response, err := ask(s.life, c.index.GetBlockMetadata, &metastorev1.GetBlockMetadataRequest{Blocks: list})
	if s.must(err); len(response.GetBlocks()) == 0 {
		return nil
	}
	return response.GetBlocks()[0]
}

func (s *mirrorScene) wantListed(listed bool, blocks ...*metastorev1.BlockMeta) {
	s.t.Helper()
	for i, b := range blocks {
		if got := s.lookUp(s.sw.to, b) != nil; got != listed {
			s.t.Errorf("block number %d, %s: listed in the target is %t, want %t", i, objectOf(b), got, listed)
		}
	}
}

func (s *mirrorScene) wantService(b *metastorev1.BlockMeta, want string) {
	s.t.Helper()
	copied := s.lookUp(s.sw.to, b)
	if copied == nil || copied.StringAt(copied.Datasets[0].Name) != want {
		s.t.Errorf("the target has %v, want the service %q", copied, want)
	}
}

// until runs a command while the steps are taken, interrupts it then, and returns its error. The steps end early if the command does.
func (s *mirrorScene) until(run func(*mirror.Mirror, context.Context) (string, error), steps ...func(context.Context) error) (err error) {
	s.t.Helper()
	running, ended := context.WithCancel(s.life)
	stop := s.sw.start(s.life, func(ctx context.Context) {
		defer ended()
		err = s.sw.command(ctx, run)
	})
	var failed error
	for _, step := range steps {
		if failed == nil {
			failed = step(running)
		}
	}
	early := running.Err() != nil
	if stop(); !early {
		s.must(failed)
	}
	return err
}

func (s *mirrorScene) prints(text string) func(context.Context) error {
	return func(ctx context.Context) error { return s.sw.prints(ctx, text) }
}

func do(action func()) func(context.Context) error {
	return func(context.Context) error {
		action()
		return nil
	}
}

// ends waits for the end of a command.
func (s *mirrorScene) ends(ctx context.Context) error {
	return s.sw.prints(ctx, "no command prints this")
}

func (s *mirrorScene) copyAll() {
	s.t.Helper()
	s.must(s.until((*mirror.Mirror).Follow, s.prints("the target is in sync")))
}

func (s *mirrorScene) stopStock() { s.stock.router.stop(nil) }

// finish runs skerry mirror finish as the manual says.
func (s *mirrorScene) finish() error {
	s.t.Helper()
	if s.sw.to == s.stock {
		return s.until((*mirror.Mirror).Finish, s.ends)
	}
	return s.until((*mirror.Mirror).Finish, s.prints("verified:"), do(s.stopStock), s.ends)
}

func (s *mirrorScene) wantError(err error, text string) {
	s.t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		s.t.Errorf("the command returns %v, want %q", err, text)
	}
}

// migration returns the migration as skerry doctor shows it, once it meets a condition.
func (s *mirrorScene) migration(want string, met func(*doctor.Migration) bool) (m *doctor.Migration) {
	s.t.Helper()
	s.must(await(s.life, 3*time.Minute, func() error {
		state, err := s.skerry.state(s.life)
		if m = (doctor.Survey{State: state}).Migration(); m == nil || !met(m) {
			err = errors.Join(err, fmt.Errorf("doctor shows %+v, want %s", m, want))
		}
		return err
	}))
	return m
}

// wantAdvice waits until the nodes have read the mirror's state, and checks whether skerry doctor calls the copy complete.
func (s *mirrorScene) wantAdvice(complete bool) {
	s.t.Helper()
	s.migration(fmt.Sprint("complete: ", complete), func(m *doctor.Migration) bool {
		return complete == (m.Phase != string(mirrorstate.Copying) && m.Phase != string(mirrorstate.NeedsOperator))
	})
}

// TestMirrorKnowsAnEmptiedSource tests the invariant same-sides.
func TestMirrorKnowsAnEmptiedSource(t *testing.T) {
	playMirror(t, toSkerry, func(s *mirrorScene) {
		s.copyAll()
		s.sw.from = s.newStock()
		foreign := s.put(s.sw.from, s.write(1, s.profiles(s.owner)))
		s.wantError(s.until((*mirror.Mirror).Follow, s.ends), "has lost its data")
		s.wantError(s.finish(), "has lost its data")
		s.wantListed(true, s.first)
		s.wantListed(false, foreign)
		s.sw.from = s.stock
		s.must(s.finish())
	})
}

// TestMirrorKnowsANewTarget tests the invariant same-sides.
func TestMirrorKnowsANewTarget(t *testing.T) {
	playMirror(t, toSkerry, func(s *mirrorScene) {
		other, err := s.install(s.life, nodesMin, s.plan)
		s.must(err)
		s.wantError(s.until((*mirror.Mirror).Follow, s.prints("in sync"), do(func() {
			s.skerry.router.stop(nil)
			s.skerry.router.join = other.addresses
			s.skerry.router.start()
		}), s.ends), "changes nothing in another one")
		if s.lookUp(other, s.first) != nil {
			t.Error("the mirror has filled the new cluster")
		}
	})
}

// TestMirrorForgetsOnlyWithEvidence tests the invariant forget-with-evidence.
func TestMirrorForgetsOnlyWithEvidence(t *testing.T) {
	playMirror(t, toSkerry, func(s *mirrorScene) {
		other := s.model.tenants[steadyTenants+1]
		expired := s.put(s.stock, s.write(1, s.profiles(other)))
		deleted := s.put(s.stock, s.write(1, s.profiles(s.owner)))
		// The segment "lost" lies within the times of a result that does not have its profile.
		early, lostData, between, late := s.profiles(s.owner), s.profiles(s.owner), s.profiles(s.owner), s.profiles(s.owner)
		outOfOrder, lost := s.put(s.stock, s.write(0, early)), s.put(s.stock, s.write(0, lostData))
		// So does "skipped", whose result even has an older id.
		before, skippedData, after := s.profiles(s.owner), s.profiles(s.owner), s.profiles(s.owner)
		skipped := s.put(s.stock, s.write(0, skippedData))
		inOrder := s.put(s.stock, s.write(0, late))
		s.copyAll()
		s.wantAdvice(true)

		s.model.locked(func() { other.period = time.Second })
		s.lose(expired, deleted, outOfOrder, lost, inOrder, skipped)
		s.put(s.stock, s.write(1, before, after))
		s.must(s.objects.Delete(s.life, objectOf(deleted)))
		result := s.put(s.stock, s.write(1, between, early, late))
		s.must(s.until((*mirror.Mirror).Follow, s.prints("needs an operator: 2 blocks")))
		s.wantListed(false, expired, deleted, outOfOrder, inOrder)
		s.wantListed(true, s.first, lost, skipped, result)
		s.wantAdvice(false)
		s.wantError(s.finish(), "-drop-unexplained 2")
		s.sw.options.DropUnexplained = 1
		s.wantError(s.finish(), "-drop-unexplained 2")

		s.sw.options.DropUnexplained = 2
		s.must(s.finish())
		// A late dead letter must not bring a compacted segment back.
		s.put(s.skerry, inOrder)
		s.wantListed(false, lost, inOrder)
	})
}

// TestFinishDistrustsAnOldVerification tests the invariant verified-is-true.
func TestFinishDistrustsAnOldVerification(t *testing.T) {
	playMirror(t, toSkerry, func(s *mirrorScene) {
		s.copyAll()
		s.wantError(s.until((*mirror.Mirror).Finish, s.prints("verified:")), "canceled")
		result := s.put(s.stock, s.write(1, s.profiles(s.owner)))
		s.stopStock()
		s.wantError(s.finish(), "no longer holds")
		s.wantAdvice(false)
		s.stock.router.start()
		time.Sleep(recoveryTime)
		s.must(s.finish())
		s.wantListed(true, result)
	})
}

func TestFinishFailsIfTheSourceStopsTooEarly(t *testing.T) {
	playMirror(t, toSkerry, func(s *mirrorScene) {
		s.copyAll()
		s.wantError(s.until((*mirror.Mirror).Finish, s.prints("verified:")), "canceled")
		s.wantError(s.until((*mirror.Mirror).Finish, s.prints("do not stop it yet"), do(s.stopStock), s.ends), "start it again")
		s.stock.router.start()
		time.Sleep(recoveryTime)
		s.must(s.finish())
	})
}

// TestFinishAddsOnlyNeededSegments tests the invariant letters-survive.
func TestFinishAddsOnlyNeededSegments(t *testing.T) {
	playMirror(t, toSkerry, func(s *mirrorScene) {
		s.copyAll()
		var timedOut, recovered *metastorev1.BlockMeta
		s.must(s.until((*mirror.Mirror).Finish, s.prints("verified:"), do(func() {
			s.stopStock()
			sentAgain := s.profiles(s.owner, s.model.tenants[0])
			timedOut, recovered = s.write(0, sentAgain), s.write(0, sentAgain[:1], s.profiles(s.owner))
			s.put(s.skerry, s.write(0, sentAgain))
		}), s.ends))
		s.wantListed(true, recovered)
		s.wantListed(false, timedOut)
	})
}

func TestFinishCountsNoIgnoredSegment(t *testing.T) {
	playMirror(t, toSkerry, func(s *mirrorScene) {
		s.copyAll()
		var added uint64
		finish := func(m *mirror.Mirror, ctx context.Context) (string, error) {
			defer func() { added = m.Totals().Added }()
			return m.Finish(ctx)
		}
		s.must(s.until(finish, s.prints("verified:"), do(func() {
			s.stopStock()
			s.write(0, s.profiles(s.owner))
			compacted := &raftlogv1.RemoveBlocks{Shard: 1, Blocks: []string{s.write(0, s.profiles(s.owner)).Id}, Replaced: true}
			_, err := ask(s.life, s.skerry.admin.ForgetBlocks, &adminv1.RemoveBlocksRequest{Blocks: compacted})
			s.must(err)
		}), s.ends))
		if added != 1 {
			t.Errorf("the mirror reports %d added blocks, but Skerry has ignored one of the two", added)
		}
	})
}

// TestFooterDecides tests the invariant footer-decides.
func TestFooterDecides(t *testing.T) {
	playMirror(t, toSkerry, func(s *mirrorScene) {
		s.copyAll()
		var blocks []*metastorev1.BlockMeta
		for _, stale := range [][2]string{{"service-", ""}, {"tenant-", ""}, {"service-", "wrong"}} {
			s.rename(stale[0], stale[1])
			blocks = append(blocks, s.put(s.stock, s.write(1, s.profiles(s.owner))))
			s.copyAll()
		}
		// Empty names are noticed at once. The last block keeps its wrong name until the verification.
		s.wantService(blocks[0], "service-0")
		s.wantService(blocks[1], "service-0")
		s.wantService(blocks[2], "wrong")

		// Now the source is wrong in another way, also about the blocks that Skerry has right.
		s.rename("service-", "also wrong")
		object, err := s.objects.Get(s.life, objectOf(blocks[2]), 1<<20)
		s.must(err, s.objects.Put(s.life, objectOf(blocks[2]), object[:len(object)-1]))
		s.wantError(s.finish(), "did not accept")
		s.must(s.objects.Put(s.life, objectOf(blocks[2]), object), s.finish())
		for _, b := range append(blocks, s.first) {
			s.wantService(b, "service-0")
		}
	})
}

func TestLateStateOfAFinishedMirrorIsIgnored(t *testing.T) {
	playMirror(t, toPyroscope, func(s *mirrorScene) {
		s.copyAll()
		late, err := s.objects.Get(s.life, "skerry-mirror.json", 1<<20)
		s.must(err, s.finish(), s.objects.Put(s.life, "skerry-mirror.json", late))
		next, err := s.install(s.life, nodesMin, Plan{Format: clusterv1.MaxFormat, Groups: 1})
		s.must(err)
		s.sw = s.newSwitchover(s.stock, next)
		land := func(ctx context.Context) error { return s.objects.Put(ctx, "skerry-mirror.json", late) }
		s.must(s.until((*mirror.Mirror).Follow, s.prints("in sync"), land, s.prints("in sync"), s.prints("in sync")))
		s.copyAll()
		s.must(land(s.life))
		s.wantError(s.until((*mirror.Mirror).Follow, s.ends), "start anew with an empty target")
	})
}

func TestWayBackFailsIfTheTargetIsWrong(t *testing.T) {
	playMirror(t, toPyroscope, func(s *mirrorScene) {
		s.copyAll()
		s.rename("service-", "wrong")
		s.wantError(s.finish(), "did not accept")
		s.tamper.Store(nil)
		s.must(s.finish())
	})
}

func TestDeletionDoesNotBlockTheSwitch(t *testing.T) {
	playMirror(t, toSkerry, func(s *mirrorScene) {
		other := s.model.tenants[steadyTenants+1]
		shared, alone := s.put(s.stock, s.write(0, s.profiles(s.owner, other))), s.put(s.stock, s.write(0, s.profiles(s.owner)))
		s.copyAll()
		before := s.profiles(s.owner)
		uncopied, uncopiedSegment := s.put(s.stock, s.write(1, before)), s.put(s.stock, s.write(0, s.profiles(s.owner, other)))
		s.must(s.deleteWhole(s.skerry, s.owner))
		after := s.put(s.stock, s.write(1, s.profiles(s.owner)))
		mixed := s.put(s.stock, s.write(2, before, s.profiles(s.owner)))
		s.lose(alone)
		s.must(s.objects.Delete(s.life, objectOf(alone)), s.finish())
		s.wantListed(true, shared, uncopiedSegment, after)
		s.wantListed(false, s.first, uncopied, mixed, alone)
		s.diverted[workers].Store(s.skerry)
		if remains := s.workUntil("but objects remain").Receipt.Remains; len(remains) != 1 || !strings.Contains(remains[0], mixed.Id) {
			t.Errorf("the receipt names %q, want only %s", remains, mixed.Id)
		}
		s.wantInBucket(false, uncopied)
		s.wantInBucket(true, mixed)
	})
}

func TestMirrorRefusesAnEarlierDeletion(t *testing.T) {
	playMirror(t, toSkerry, func(s *mirrorScene) {
		_, err := ask(s.life, s.skerry.tenants.DeleteTenant, &metastorev1.DeleteTenantRequest{TenantId: s.owner.name})
		s.must(err)
		time.Sleep(time.Second)
		s.wantError(s.until((*mirror.Mirror).Follow, s.ends), "deleted in Skerry before this mirror started")
	})
}

// After step 4 was undone, the old metastore compacts segments that only Skerry got at first.
func TestMirrorForgetsOwnSegmentsOnlyWithProof(t *testing.T) {
	playMirror(t, toSkerry, func(s *mirrorScene) {
		s.copyAll()
		first, between, last := s.profiles(s.owner), s.profiles(s.owner), s.profiles(s.owner)
		compacted, only, deleted := s.put(s.skerry, s.write(0, first)), s.put(s.skerry, s.write(0, between)), s.put(s.skerry, s.write(0, last))
		result := s.put(s.stock, s.write(1, first, last))
		s.must(s.objects.Delete(s.life, objectOf(deleted)), s.finish())
		s.wantListed(true, only, result)
		s.wantListed(false, compacted, deleted)
	})
}

// Pyroscope's queries miss data that has arrived late, and the results that are made of it.
func TestMirrorFindsUnlistedSuccessors(t *testing.T) {
	playMirror(t, toSkerry, func(s *mirrorScene) {
		data := s.profiles(s.owner)
		segment, result := s.put(s.stock, s.write(0, data)), s.write(1, data)
		s.sw.intercept = append(s.sw.intercept, func(ctx context.Context, method string, request, response any, c *grpc.ClientConn,
			invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
			err := invoke(ctx, method, request, response, c, options...)
			if r, ok := response.(*metastorev1.QueryMetadataResponse); ok {
				r.Blocks = slices.DeleteFunc(r.Blocks, func(b *metastorev1.BlockMeta) bool { return b.Id == result.Id })
			}
			return err
		})
		s.copyAll()
		s.lose(segment)
		s.put(s.stock, result)
		s.must(s.until((*mirror.Mirror).Follow, s.prints("full pass in")))
		s.wantListed(false, segment)
	})
}

// The verification of release 0.1.0 has compared only ids.
func TestFinishVerifiesAReleasedStateAgain(t *testing.T) {
	playMirror(t, toSkerry, func(s *mirrorScene) {
		s.copyAll()
		s.wantError(s.until((*mirror.Mirror).Finish, s.prints("verified:")), "canceled")
		state, err := s.objects.Get(s.life, "skerry-mirror.json", 1<<20)
		state = regexp.MustCompile(`"started":"[^"]*",|,"witnesses":\[.*?\]`).ReplaceAll(state, nil)
		s.must(err, s.objects.Put(s.life, "skerry-mirror.json", state))
		s.stopStock()
		s.wantError(s.finish(), "is Pyroscope's metastore running")
		s.stock.router.start()
		time.Sleep(recoveryTime)
		s.must(s.finish())
	})
}

func TestMirrorLeavesADeadConnection(t *testing.T) {
	playMirror(t, toSkerry, func(s *mirrorScene) {
		cut := do(func() { s.dead.Store(s.used.Load()) })
		var next *metastorev1.BlockMeta
		s.must(s.until((*mirror.Mirror).Follow, s.prints("in sync"), cut,
			do(func() { next = s.put(s.stock, s.write(0, s.profiles(s.owner))) }), s.prints("in sync")))
		s.wantListed(true, next)
		// A dead connection must not pass for a metastore that has stopped.
		s.sw.options.Quiet = commandTimeout / 2
		s.wantError(s.until((*mirror.Mirror).Finish, s.prints("verified:"), cut, s.prints("full pass in")), "canceled")
	})
}

// watchedBucket records when the mirror's state is written.
type watchedBucket struct {
	objects.Bucket
	writes chan time.Time
}

func (b watchedBucket) Put(ctx context.Context, name string, content []byte) error {
	if name == "skerry-mirror.json" {
		b.writes <- time.Now()
	}
	return b.Bucket.Put(ctx, name, content)
}

func TestMirrorSpacesItsWrites(t *testing.T) {
	playMirror(t, toSkerry, func(s *mirrorScene) {
		watched := watchedBucket{s.objects, make(chan time.Time, 1000)}
		s.sw.options.Bucket, s.sw.options.Interval, s.sw.options.FullInterval = watched, 300*time.Millisecond, time.Second
		var segments []*metastorev1.BlockMeta
		s.must(s.until((*mirror.Mirror).Follow, s.prints("in sync"), do(func() {
			for range 10 {
				segments = append(segments, s.put(s.stock, s.write(0, s.profiles(s.model.tenants...))))
			}
			s.must(s.finish())
		})))
		s.wantListed(true, segments...)
		close(watched.writes)
		last, handedOver := <-watched.writes, false
		for next := range watched.writes {
			gap := next.Sub(last)
			if gap < time.Second || gap < 2*time.Second && handedOver {
				t.Fatalf("two writes of the state are %s apart", gap)
			}
			last, handedOver = next, handedOver || gap < 2*time.Second
		}
	})
}

func TestWayBackWarnsOfInflatedRules(t *testing.T) {
	playMirror(t, toPyroscope, func(s *mirrorScene) {
		limit := func(shards uint64) func(context.Context) error {
			return func(ctx context.Context) error {
				rules := &adaptiveplacement.PlacementRules{Datasets: []*adaptiveplacement.DatasetPlacement{{DatasetShardLimit: 1024}, {DatasetShardLimit: shards}}}
				content, err := rules.MarshalVT()
				return errors.Join(err, s.objects.Put(ctx, "adaptive_placement/placement_rules.binpb", content))
			}
		}
		s.must(limit(4)(s.life), s.until((*mirror.Mirror).Follow, s.prints("in sync"), limit(8), s.prints("in sync"), s.prints("in sync")))
		if s.sw.printed("warning") > 0 {
			t.Error("one doubling is taken for inflation")
		}
		s.must(limit(1024)(s.life), s.until((*mirror.Mirror).Follow, s.prints("median service over 1024 instead of 4")))
	})
}

func TestFinishIsOfferedAfterTheFirstCopy(t *testing.T) {
	playMirror(t, toSkerry, func(s *mirrorScene) {
		s.sw.options.Rate = 0.001
		s.must(s.until((*mirror.Mirror).Follow, s.prints("mirroring"), do(func() { s.wantAdvice(false) })))
		s.sw.options.Rate = 0
		s.copyAll()
		s.wantAdvice(true)
	})
}

func TestMirrorRestoresItsOwnerRecord(t *testing.T) {
	playMirror(t, toSkerry, func(s *mirrorScene) {
		expire := func(ctx context.Context) error { return s.objects.Delete(ctx, ownerObject) }
		s.must(s.until((*mirror.Mirror).Follow, s.prints("in sync"), expire, s.prints("is written again")), expire(s.life))
		time.Sleep(time.Minute)
		s.must(s.finish())
	})
}
