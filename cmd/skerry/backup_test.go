package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
	"github.com/skerrydb/skerry/storage/objects/objectstest"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func (s *site) store(name string) backup.Store {
	return backup.Store{Bucket: must(objects.OpenFolder(s.path(name))), Place: s.path(name)}
}

func (s *site) take(store backup.Store, through backup.Node) (b backup.Backup, retries []string, err error) {
	b, err = store.Take(s.t.Context(), backup.Options{
		Reach: backup.Through(through), Map: func(context.Context) (*clusterv1.RangeMap, error) { return s.layout(), nil },
		Progress: func(what string, _, _ uint64) {
			if strings.HasPrefix(what, "trying again") {
				retries = append(retries, what)
			}
		},
	})
	return b, retries, err
}

// wantRestored checks that the backup alone contains all acknowledged blocks.
func (s *site) wantRestored(from ...string) {
	s.t.Helper()
	dir, other := s.t.TempDir(), *s
	mustSkerry(s.t, append([]string{"restore", "-data-dir", dir, "-groups", "3", "-from"}, from...)...)
	other.s = startServe(s.t, dir)
	other.wantAll()
	other.awaitTransfers()
	other.wantAll()
	other.s.stop()
	mustSkerry(s.t, "inspect", "check", "-data-dir", dir)
}

// slowPins runs a hook once in the middle of a backup: after the backup has pinned (frozen for reading) the state of one group, and
// before it pins the next group's state.
type slowPins struct {
	backup.Node
	first   uint64
	holds   bool
	between func()
}

func (p *slowPins) Pin(ctx context.Context, request *nodev1.PinRequest, _ ...grpc.CallOption) (*nodev1.PinResponse, error) {
	ctx = context.WithoutCancel(ctx)
	request.Hold = request.Hold && p.holds
	if len(request.GetGroupIds()) > 0 && p.between != nil {
		one := proto.CloneOf(request)
		one.GroupIds = []uint64{p.first}
		if _, err := p.Node.Pin(ctx, one); err != nil {
			return nil, err
		}
		p.between()
		p.between = nil
	}
	return p.Node.Pin(ctx, request)
}

func TestBackupsAreConsistent(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, "-groups", "2")
	for _, first := range []uint64{2, 3} {
		for _, holds := range []bool{true, false} {
			s.push(20)
			b, retries, err := s.take(s.store("backups"), &slowPins{s.s.admin, first, holds, func() {
				s.compactAll()
				if !holds {
					s.awaitTransfers()
				}
			}})
			if err != nil || holds == strings.Contains(fmt.Sprint(retries), "were delivered while the groups' states were being pinned") {
				t.Fatalf("group %d first, transfers held: %t: %v, after %q", first, holds, err, retries)
			}
			s.wantRestored(b.Name())
		}
	}
	// Move a range after the backup has pinned one group's state, but before it pins the other group's. Depending on the direction
	// of the move, the range then appears in both states or in neither.
	for range 2 {
		r := must(clusterv1.NewMap(s.layout())).Lookup(clusterv1.BlockPoint("a", objectShard))
		b, _, err := s.take(s.store("backups"), &slowPins{s.s.admin, 2, true, func() {
			s.says(0, "done", "ranges", "move", fmt.Sprint(r.GetRangeId()), "-to", fmt.Sprint(5-r.GetGroupId()), "-wait")
		}})
		s.wantRestored(must(b, err).Name())
	}
}

// failingBucket accepts a limited number of tables. Further writes fail with err, or are corrupted if err is nil.
type failingBucket struct {
	objects.Bucket
	left atomic.Int64
	err  error
}

func (f *failingBucket) Put(ctx context.Context, name string, content []byte) error {
	switch {
	case !strings.Contains(name, "/tables/") || f.left.Add(-1) >= 0:
	case f.err == nil:
		content = content[:len(content)/2]
	default:
		return f.err
	}
	return f.Bucket.Put(ctx, name, content)
}

func TestBadBackups(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, "-groups", "2")
	s.push(50)
	s.compactAll()
	s.awaitTransfers()
	store := s.store("backups")
	for _, failure := range []error{syscall.ENOSPC, errors.New("the bucket is away"), nil} {
		failing := &failingBucket{Bucket: store.Bucket, err: failure}
		failing.left.Store(1)
		_, _, err := s.take(backup.Store{Bucket: failing}, s.s.admin)
		if err == nil || len(must(store.List(t.Context()))) > 0 {
			t.Fatalf("a bucket that fails half-way has a backup: %v", err)
		}
		left := must(filepath.Glob(filepath.Join(store.Place, "*", "tables", "*")))
		if failure == syscall.ENOSPC && (!errors.Is(err, backup.ErrFull) || len(left) > 0) {
			t.Fatalf("a full place keeps %d tables: %v", len(left), err)
		}
	}
	b, _, err := s.take(store, s.s.admin)
	if err != nil || b.GetNewBytes() == 0 || b.GetNewBytes() == b.GetStoredBytes() {
		t.Fatalf("%d of %d bytes are new after a failure: %v", b.GetNewBytes(), b.GetStoredBytes(), err)
	}
	manifest, table := filepath.Join(store.Place, b.Cluster(), "backups", b.GetId()), filepath.Join(store.Place, b.Cluster(), "tables",
		b.Tables()[len(b.Tables())-1].GetName())
	half := func(content []byte) []byte { return content[:len(content)/2] }
	replaced := func(old, with string) func([]byte) []byte {
		return func(content []byte) []byte { return bytes.Replace(content, []byte(old), []byte(with), 1) }
	}
	for _, damage := range []struct {
		file   string
		change func([]byte) []byte
		want   string
	}{
		{manifest, half, "is truncated"},
		{manifest, replaced(`"group_id"`, `"group_ie"`), "modified"},
		{manifest, replaced("skerry-backup 1", "skerry-backup 2"), "has format 2"},
		{manifest, func([]byte) []byte { return []byte("PK\x03\x04") }, "not a manifest"},
		{table, half, "is truncated"},
		{table, func([]byte) []byte {
			return must(os.ReadFile(filepath.Join(filepath.Dir(table), b.Tables()[0].GetName())))
		}, "modified"},
	} {
		good := must(os.ReadFile(damage.file))
		must(0, os.WriteFile(damage.file, damage.change(good), 0o644))
		wantExit(t, 1, damage.want, "backup", "verify", store.Place)
		wantExit(t, 1, damage.want+".*nothing was changed", "init", "-nodes", s.addresses(), "-restore", store.Place)
		wantExit(t, 1, damage.want, "restore", "-from", store.Place, "-data-dir", s.path("new"))
		if left, _ := os.ReadDir(s.path("new")); len(left) > 0 {
			t.Errorf("a failed restore leaves %v", left)
		}
		must(0, os.WriteFile(damage.file, good, 0o644))
	}
	wantExit(t, 1, "is not empty", "restore", "-from", b.Name(), "-data-dir", s.path(0))
	wantExit(t, 1, "there is no backup in", "restore", "-from", s.path("bucket"), "-data-dir", s.path("new"))
	wantExit(t, 2, "want a directory, or s3://", "backup", "list", "ftp://host/x")
	s.says(0, " 0 B of it new", "backup", "-to", store.Place)
	wantExit(t, 0, "removed", "backup", "remove", b.Name())
	s.wantRestored(store.Place)
	must(0, os.CopyFS(filepath.Join(store.Place, "00000000"+b.Cluster()[8:]), os.DirFS(filepath.Join(store.Place, b.Cluster()))))
	wantExit(t, 1, "several clusters", "restore", "-from", store.Place, "-data-dir", s.path("new"))
	wantExit(t, 1, "(?s)unreadable.*contains the manifest of", "backup", "list", store.Place)
}

func TestScheduledBackups(t *testing.T) {
	t.Parallel()
	bucket := objectstest.StartS3(t).Bucket(t)
	storage := []string{"-storage.s3.endpoint", bucket.Endpoint, "-storage.s3.insecure", "-storage.s3.region", bucket.Region,
		"-storage.s3.access-key-id", bucket.AccessKeyID, "-storage.s3.secret-access-key", bucket.SecretAccessKey}
	s, place := newSite(t, 1, "-groups", "2"), "s3://"+bucket.Bucket+"/skerry"
	s.nodes[0].stop()
	s.nodes[0].args = slices.Concat(s.nodes[0].args, storage, []string{"-storage.backend", "s3", "-storage.s3.bucket-name", bucket.Bucket})
	s.nodes[0].start()
	s.bucket = must(objects.Open(objects.Options{S3: &bucket}, prometheus.NewRegistry()))
	s.push(1)
	s.says(0, "saved", append([]string{"backup", "-to", place}, storage...)...)
	s.says(2, "absolute path", "settings", "set", "backup-to=here")
	s.says(0, "done", "settings", "set", "backup-to=s3://nowhere/x", "backup-every=1s", "backup-keep=2")
	s.says(-1, "the last backup failed.*nowhere", "doctor")
	s.says(0, "done", "settings", "set", "backup-to="+place)
	var listed []struct {
		Name, Kind string
		Blocks     int
	}
	for range 3 {
		s.push(1)
		soon(t, "a backup has the block, and two stay", func() bool {
			_, said := skerry(t, append([]string{"backup", "list", place, "-o", "json"}, storage...)...)
			return json.Unmarshal([]byte(said), &listed) == nil && len(listed) == 3 && listed[2].Blocks == s.segments
		})
	}
	s.s.http = "http://" + s.nodes[0].http
	soon(t, "the age is a metric", func() bool {
		_, text := s.s.get("/metrics")
		return strings.Contains(text, "\nskerry_cluster_backup_age_seconds ")
	})
	s.nodes[0].kill()
	wantExit(t, 0, "is intact.* 1 block", append([]string{"backup", "verify", listed[0].Name}, storage...)...)
	s.wantRestored(append([]string{place}, storage...)...)
	// The same storage flags describe both the backup location and the bucket.
	takeOver := []string{"restore", "-from", place, "-data-dir", s.path("new"), "-take-over", "-storage.backend", "s3", "-storage.s3.bucket-name", bucket.Bucket}
	wantExit(t, 0, "(?s)indexed +4.*compaction is running", append(takeOver, storage...)...)
}

func TestScheduledBackupsToAFolder(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, "-groups", "1")
	place := s.path("volume/skerry")
	s.push(1)
	s.says(0, "done|nothing to do", "settings", "set", "backup-to="+place, "backup-every=1s")
	s.says(-1, "(?s)backup-failed.*create it yourself, because scheduled backups do not.*backup-folder", "doctor")
	must(0, os.MkdirAll(place, 0o755))
	soon(t, "a backup is recorded", func() bool { return s.layout().GetCluster().GetBackup().GetPlace() == place })

	// Simulate a backup volume that is not mounted after a restart: the node's own disk has a folder of the same name.
	s.nodes[0].stop()
	must(0, os.Rename(s.path("volume"), s.path("away")))
	must(0, os.MkdirAll(place, 0o755))
	s.nodes[0].start()
	s.says(-1, "(?s)backup-failed.*lacks the last backup.*backup-folder", "doctor")
	s.says(0, "done|nothing to do", "settings", "set", "backup-every=1h") // prevents another scheduled backup from reporting the error again
	before := s.layout().GetCluster().GetBackup()
	s.says(0, "saved", "backup", "-to", s.path("by-hand"))
	if after := s.layout().GetCluster().GetBackup(); after.GetError() == "" || after.GetId() != before.GetId() {
		t.Errorf("a backup by hand changed the schedule's record from %v to %v", before, after)
	}
	if written := must(os.ReadDir(place)); len(written) > 0 {
		t.Errorf("the node wrote %v to its own disk", written)
	}
	// A manual backup into the folder tells the cluster that this folder is now the right place for backups.
	s.says(0, "saved", "backup", "-to", place)
	s.says(0, "done|nothing to do", "settings", "set", "backup-every=1s")
	soon(t, "the schedule goes on", func() bool { return s.layout().GetCluster().GetBackup().GetId() != before.GetId() })
	old := s.layout().GetCluster().GetClusterId()
	s.nodes[0].kill()
	must(0, os.RemoveAll(s.path("volume")))
	must(0, os.Rename(s.path("away"), s.path("volume")))

	// A restored cluster inherits the backup schedule, but starts it only after it has caught up with the bucket.
	mustSkerry(t, "restore", "-from", place, "-data-dir", s.path("restored"))
	restored := newNode(t, s.path("restored"), 1)
	restored.args[0] = "serve"
	restored.start()
	s.ask(restored.grpc)
	s.says(1, "backup-waits", "doctor")
	wantExit(t, 0, "cluster +"+old, "backup", "show", place)
	s.says(0, "complete|nothing to do", "restore", "finish")
	soon(t, "the successor records a backup", func() bool { return s.layout().GetCluster().GetBackup().GetPlace() == place })
	wantExit(t, 0, "cluster +"+s.layout().GetCluster().GetClusterId(), "backup", "show", place)
}

// lossyNode passes on a given number of restore calls, and drops the response to the last of them.
type lossyNode struct {
	nodev1.NodeServiceClient
	left *atomic.Int64
}

func (n lossyNode) RestoreGroup(ctx context.Context, request *nodev1.RestoreGroupRequest, _ ...grpc.CallOption) (*nodev1.RestoreGroupResponse, error) {
	request = proto.CloneOf(request)
	request.Step.Items = request.Step.Items[:min(2, len(request.Step.Items))]
	answer, err := n.NodeServiceClient.RestoreGroup(ctx, request)
	if err == nil && n.left.Add(-1) <= 0 {
		return nil, errors.New("the command is killed")
	}
	return answer, err
}

func TestRestoreGoesOn(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1, "-groups", "2")
	s.push(50)
	s.compactAll()
	b, _, err := s.take(s.store("backups"), s.s.admin)
	again := []string{"init", "-nodes", s.addresses(), "-restore", must(b, err).Name(), "-timeout", "1m"}
	s.lose(0)
	node, roomy := s.nodes[0], s.nodes[0].args
	node.args = append(slices.Clone(roomy), "-disk.low-bytes", "1000000GiB", "-disk.full-bytes", "1MiB")
	node.start()
	wantExit(t, 1, "disk is almost full.*repeat this command", again...)
	node.kill()
	node.args = roomy
	node.start()
	node.awaitReady()
	s.ask(node.node)
	m, left := s.layout(), &atomic.Int64{}
	left.Store(3)
	through := lossyNode{nodev1.NamedClient(s.s.conn, nodev1.Names{ClusterID: m.GetCluster().GetClusterId(), NodeID: m.GetNodes()[0].GetNodeId()}, false), left}
	if err := b.Load(t.Context(), backup.Through(through), m, func(string, uint64, uint64) {}); err == nil || !strings.Contains(err.Error(), "killed") {
		t.Fatal(err)
	}
	node.kill()
	node.start()
	s.ask(node.grpc)
	s.says(1, "not loaded completely", "doctor")
	s.says(1, "UNAVAILABLE|DEADLINE", "query", "{}", "-tenant", "a", "-timeout", "1s")
	s.says(1, "being restored", "ranges", "split", "1")
	s.says(1, "not loaded completely", "restore", "finish")
	wantExit(t, 0, "restored", again...)
	s.wantAll()
	s.says(0, "compaction is running", "restore", "finish")
	s.push(20)
	s.compactAll()
	s.wantAll()
}
