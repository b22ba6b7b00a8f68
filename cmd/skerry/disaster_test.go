package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/kv"
	"github.com/skerrydb/skerry/storage/objects"
)

func wantExit(t *testing.T, code int, pattern string, args ...string) {
	t.Helper()
	if got, said := skerry(t, args...); got != code || !regexp.MustCompile(pattern).MatchString(said) {
		t.Fatalf("skerry %s: exit %d, want %d and %q:\n%s", strings.Join(args, " "), got, code, pattern, said)
	}
}

// moveOn compacts and deletes blocks, so that an older state of the cluster, such as a backup, lists blocks that no longer exist. It
// leaves one job whose result is written to the bucket but not reported to the cluster.
func (s *site) moveOn() (late []*metastorev1.CompactionJobStatusUpdate) {
	s.push(170)
	s.compactAll()
	s.deleteSources(func(i int) bool { return i%3 == 0 })
	s.push(25)
	soon(s.t, "a job is handed out", func() bool {
		late, _ = s.poll(nil, 1)
		return late != nil
	})
	s.wantAll()
	return late
}

func TestDisasterOfAllDisks(t *testing.T) {
	t.Parallel()
	offLoopback(t, disasterOfAllDisks)
}

func disasterOfAllDisks(t *testing.T) {
	s := newSite(t, 3, "-groups", "2")
	s.push(45)
	s.compactAll()
	s.push(22)
	s.says(0, "saved and read back", "backup", "-to", s.path("backups"))
	old := s.layout().GetCluster().GetClusterId()
	wantExit(t, 1, "only into a new cluster", "init", "-nodes", s.addresses(), "-restore", s.path("backups"))
	late := s.moveOn()
	s.lose(0, 1, 2)
	for _, n := range s.nodes {
		n.start()
	}
	s.wantOneServerToTakeOver(old)
	foreign := objectWorker{t: t, bucket: must(objects.OpenFolder(s.path("foreign")))}
	foreign.segment(10_000)
	for folder, want := range map[string]string{"backups": "has no blocks", "foreign": "does not seem to be the bucket"} {
		wantExit(t, 1, want+".*nothing was changed", "init", "-nodes", s.addresses(), "-restore", s.path("backups"), "-take-over",
			"-storage.filesystem.dir", s.path(folder))
	}
	rebuild := s.printedRebuild(s.found("-restore", s.path("backups"), "-groups", "3"))
	if m := s.layout(); m.GetCluster().GetClusterId() == old || len(m.GetGroups()) != 1+3 || m.GetCluster().Supersedes(old) || m.GetCluster().TakenOver() {
		t.Fatalf("want a new cluster of 3 groups that supersedes nothing, and leaves the bucket alone: %v", m)
	}
	router := s.startRouter()
	s.wantIncomplete(router, true)
	s.wantRebuildToFail(rebuild)
	s.says(1, "run skerry rebuild .* first", append([]string{"check", "objects", "-delete-leftovers", "-confirm", "remove"}, s.storage()...)...)
	s.says(1, "resume compaction, run: skerry rebuild", "compaction", "resume")
	s.says(1, "being restored", "ranges", "split", "1")
	for range 3 {
		if jobs, _ := s.poll(late, 8); jobs != nil {
			t.Fatalf("jobs before the rebuild: %v", jobs)
		}
	}
	wantExit(t, 1, "compaction stays paused", "rebuild", "-addr", s.addr, "-storage.filesystem.dir", s.path("backups"))
	if said := s.catchUp(append(rebuild, "-addr", router.grpc)...); !strings.Contains(said, "replaced") || s.token < 1<<40 {
		t.Errorf("want sources replaced, and tokens far beyond the old ones, got %d:\n%s", s.token, said)
	}
	s.poll(late, 0)
	s.wantAll()
	s.says(0, `(?s)(agree.*){4}`, "check", "replicas", "-last")
	wantExit(t, 0, "loaded already", "init", "-nodes", s.addresses(), "-restore", s.path("backups"))
	s.wantIncomplete(router, false)
	wantExit(t, 0, "(?s)does not supersede .* created without -take-over.*compaction is running",
		s.takingOver("init", "-nodes", s.addresses(), "-restore", s.path("backups"))...)

	// Lose all nodes again. This time a single command does the whole restore, and it is given the node's public port instead of the
	// port of the node API.
	router.kill()
	s.lose(0, 1, 2)
	s.nodes[0].start()
	wantExit(t, 0, "(?s)replaced.*compaction is running",
		s.takingOver("init", "-nodes", s.nodes[0].grpc, "-restore", s.path("backups"), "-timeout", "1m", superseding(s.path("bucket")))...)
	s.ask(s.nodes[0].grpc)
	s.wantAll()
	s.wantSuccessorOf(old)
	s.compactAll()
	s.awaitTransfers()
	s.wantLeftoversDeleted()
}

// The surviving node is stale, because it was down while the others accepted more writes.
func TestDisasterOfTwoNodes(t *testing.T) {
	t.Parallel()
	offLoopback(t, disasterOfTwoNodes)
}

func disasterOfTwoNodes(t *testing.T) {
	s := newSite(t, 3, "-groups", "2")
	s.push(45)
	s.compactAll()
	s.push(22)
	left, old := s.nodes[2], s.layout().GetCluster().GetClusterId()
	router := s.startRouter()
	recovery := []string{"recover", "-from", left.grpc, "-to", s.path("recovered"), "-reason", "a flood"}
	wantExit(t, 1, "the directory group has a quorum", append(recovery, "-confirm", old)...)
	left.kill()
	s.moveOn()
	s.nodes[0].kill()
	s.lose(1)
	left.start()
	s.nodes[1].start()
	s.says(2, `(?s)does not answer.*LOG ENTRY may be missing.*add -confirm `+old, recovery...)
	wantExit(t, 2, "but this cluster is "+old, append([]string{"recover", "-from", router.grpc, "-confirm", "another"}, recovery[3:]...)...)
	router.kill()
	wantExit(t, 0, "skerry rebuild -since", append(recovery, "-confirm", old)...)
	wantExit(t, 0, "loaded already", append(recovery, "-confirm", old)...)
	s.nodes[0].start() // this node still belongs to the old cluster
	s.ask(left.grpc)
	if cluster := s.layout().GetCluster(); !cluster.Supersedes(old) || !cluster.TakenOver() {
		t.Errorf("want a successor that has taken over the bucket: %v", cluster)
	}
	s.catchUp(s.takingOver(append(recovery, "-confirm", old)...)...)
	s.nodes[1].awaitReady()
	if m := s.layout(); m.GetCluster().GetClusterId() == old || len(m.GetNodes()) != 2 {
		t.Errorf("want a new cluster of the node that was left, and the empty one: %v", m)
	}
	if audit, _ := os.ReadFile(s.path("audit2")); !regexp.MustCompile(`Retire.*a flood`).Match(audit) {
		t.Errorf("the audit log has no recovery:\n%s", audit)
	}
	if aside, _ := filepath.Glob(s.path("2/removed-*/store")); len(aside) != 1 {
		t.Errorf("the old data is in %v", aside)
	}
}

// One group is restored to an older state. The other groups, with which it exchanges transfers of blocks, keep their current state.
func TestDisasterOfAGroup(t *testing.T) {
	t.Parallel()
	for side, tenant := range map[string]string{"stream": "", "tenant": "a"} {
		t.Run(side, func(t *testing.T) {
			t.Parallel()
			offLoopback(t, func(t *testing.T) { disasterOfAGroup(t, tenant, side == "tenant") })
		})
	}
}

func disasterOfAGroup(t *testing.T, tenant string, takeOver bool) {
	s := newSite(t, 5, "-groups", "2")
	m, _ := clusterv1.NewMap(s.layout())
	if m.Lookup(clusterv1.BlockPoint("", objectShard)).GetGroupId() == m.Lookup(clusterv1.BlockPoint("a", objectShard)).GetGroupId() {
		t.Fatal("stream and tenant are in one group")
	}
	group := m.Lookup(clusterv1.BlockPoint(tenant, objectShard)).GetGroupId()
	var lost []int
	var left *process
	for i, n := range s.nodes {
		switch here, other := m.Group(group).ReplicaOn(n.nodeID()), m.Group(5-group).ReplicaOn(n.nodeID()); {
		case here == nil:
			s.ask(n.grpc)
		case other == nil:
			lost = append(lost, i)
		default:
			left = n
		}
	}
	s.push(45)
	s.compactAll()
	s.push(22)
	recovery := []string{"recover", fmt.Sprint(group), "-to", s.path("recovered")}
	s.says(1, "has a quorum", recovery...)
	left.kill()
	s.poll(s.moveOn(), 0)
	s.awaitTransfers()
	s.lose(lost...)
	left.start()
	s.says(2, `(?s)LOG ENTRY may be missing.*(is LOST.*){2}add -confirm`, recovery...)
	recovery = append(recovery, "-confirm", m.Proto().GetCluster().GetClusterId())
	if !takeOver {
		s.says(0, `"would_change": true`, append(slices.Clone(recovery), "-dry-run", "-o", "json")...)
		s.says(0, "new: group 4", recovery...)
		s.says(0, "recovered already", recovery...)
		s.catchUp()
		return
	}
	foreign := must(objects.OpenFolder(s.path("foreign")))
	must(0, foreign.Put(t.Context(), "segments/other", []byte("a block")))
	must(0, foreign.Put(t.Context(), "skerry-owner.json", []byte(`{"cluster_id": "other"}`)))
	s.says(1, `belongs to cluster "other".*nothing was changed`, slices.Concat(recovery, []string{"-take-over", "-storage.filesystem.dir", s.path("foreign")})...)
	s.says(0, "(?s)(new: group 4|recovered already).*compaction is running", s.takingOver(recovery...)...)
	s.says(0, "(?s)recovered already.*compaction is running", s.takingOver(recovery...)...)
	s.says(0, "", "compaction", "pause")
	s.says(0, "compaction stays paused", s.takingOver(recovery...)...)
	s.says(0, "", "compaction", "resume")
	s.workOn()
}

func TestReplicaThatDiffersIsReplaced(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3, "-groups", "1")
	s.push(30)
	spoil := func(node int, table string) {
		s.nodes[node].stop()
		engine, err := kv.OpenEngine(filepath.Join(s.path(node), "store"), kv.EngineOptions{})
		if err != nil {
			t.Fatal(err)
		}
		db, _ := engine.DB(2)
		if err := db.Update(func(tx *kv.Tx) error {
			first, _ := tx.Bucket([]byte(table)).Cursor().First()
			return tx.Bucket([]byte(table)).Delete(first)
		}); err != nil || engine.Close() != nil {
			t.Fatal(err)
		}
		s.nodes[node].start()
		s.nodes[node].awaitReady()
	}
	wantExit(t, 0, `(?s)agree.*agree`, "check", "replicas", "-addr", s.addr)
	spoil(1, "stream-timeline")
	where := "node " + s.nodes[1].nodeID() + " in table stream-timeline"
	s.says(-1, `(?m)^ *2 .*`+where, "check", "replicas")
	s.says(0, "agree; replaced: "+where, "check", "replicas", "-last")
	s.ask(s.nodes[1].grpc)
	s.wantAll()

	before := s.layout().GetGroups()[1].GetReplicas()
	spoil(0, "partitions")
	spoil(2, "stream-timeline")
	for range 2 { // the second round would show if the first check had wrongly caused a replica to be replaced
		s.says(1, "DIFFER", "check", "replicas")
	}
	s.says(1, "no majority of the replicas agrees", "doctor")
	if after := s.layout().GetGroups()[1].Voters(); !slices.EqualFunc(before, after,
		func(a, b *clusterv1.Replica) bool { return a.GetReplicaId() == b.GetReplicaId() }) {
		t.Errorf("replicas %v became %v without a majority", before, after)
	}
}
