package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/storage/kv"
	"github.com/skerrydb/skerry/storage/objects"
	"github.com/skerrydb/skerry/storage/paced"
)

// changeStore changes a group in the store of a stopped node.
func changeStore(dataDir string, group uint64, change func(*kv.DB) error) {
	engine := must(kv.OpenEngine(filepath.Join(dataDir, "store"), kv.EngineOptions{}))
	must(0, errors.Join(change(must(engine.DB(group))), engine.Close()))
}

// blockIndexShard makes adding a segment fail, as a bug would. To do so, it stores a plain row under the name that the segment's
// index shard will need, so that the index shard cannot be created.
func blockIndexShard(t *testing.T, dataDir string, group uint64, segment *metastorev1.BlockMeta) {
	key := index.KeyOf(parseID(t, segment), "", segment.GetShard())
	name := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, key.Point), key.Partition)
	changeStore(dataDir, group, func(db *kv.DB) error {
		return db.Update(func(tx *kv.Tx) error {
			return tx.Bucket([]byte("stream")).Put(binary.BigEndian.AppendUint32(name, key.Shard), []byte{1})
		})
	})
}

// damageTable writes a group's data into one new table, and flips a bit in its middle.
func damageTable(dataDir string, group uint64) {
	changeStore(dataDir, group, func(db *kv.DB) error {
		var rows bytes.Buffer
		return errors.Join(db.View(func(tx *kv.Tx) error { return tx.Copy(&rows) }), db.Restore(&rows))
	})
	// Try the tables from newest to oldest, because the newest may not hold the group's data. A Pebble compaction may have merged the
	// group's table into another, or a flush may have written a newer table for other groups.
	for _, table := range slices.Backward(must(filepath.Glob(filepath.Join(dataDir, "store/data/*.sst")))) {
		whole := must(os.ReadFile(table))
		damaged := bytes.Clone(whole)
		damaged[len(damaged)/2] ^= 4
		must(0, os.WriteFile(table, damaged, 0o644))
		if meetsDamage(dataDir, group) {
			return
		}
		must(0, os.WriteFile(table, whole, 0o644))
	}
	panic("no table has the group's data in its middle")
}

// meetsDamage reports whether the store of a stopped node opens, but computing the group's digest then finds damage.
func meetsDamage(dataDir string, group uint64) bool {
	engine, err := kv.OpenEngine(filepath.Join(dataDir, "store"), kv.EngineOptions{ReadOnly: true})
	if err != nil {
		return false
	}
	defer engine.Close()
	db, err := engine.DB(group)
	damaged := false
	return err == nil && db.View(func(tx *kv.Tx) error {
		_, err := statemachine.DigestReadable(tx, func(int) error { return nil }, func(err error) { damaged = damaged || paced.IsDamage(err) })
		return err
	}) == nil && damaged
}

func journals(dataDir string) []string {
	return must(filepath.Glob(filepath.Join(dataDir, "raft/*/*/log/journal/*.journal")))
}

// damageEntries flips a bit in each occurrence of a text in the journal of a stopped node.
func damageEntries(t *testing.T, dataDir, text string) {
	t.Helper()
	flipped := 0
	for _, file := range journals(dataDir) {
		content := must(os.ReadFile(file))
		flipped += bytes.Count(content, []byte(text))
		must(0, os.WriteFile(file, bytes.ReplaceAll(content, []byte(text), append([]byte{text[0] ^ 1}, text[1:]...)), 0o644))
	}
	if flipped == 0 {
		t.Fatalf("the journal of %s does not have %q", dataDir, text)
	}
}

// restart stops all nodes, calls a function with each data directory, and waits until the nodes are ready again.
func (s *site) restart(meanwhile func(dataDir string)) {
	for _, n := range s.nodes {
		n.stop()
	}
	for i, n := range s.nodes {
		meanwhile(s.path(i))
		n.start()
	}
	s.awaitReady()
}

func (s *site) awaitReady() {
	for _, n := range s.nodes {
		n.awaitReady()
	}
}

// This test follows the runbook of SkerryReplicaStopped, first for a data group and then for the directory.
func TestBadEntryStopsOnlyItsGroup(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3, "-groups", "2")
	s.push(10)
	m := must(clusterv1.NewMap(s.layout()))
	group, cluster := m.Lookup(clusterv1.BlockPoint("", objectShard)).GetGroupId(), m.Proto().GetCluster().GetClusterId()
	bad := s.segment(7 * 60 * 60) // the only segment in its partition
	for _, n := range s.nodes {
		n.args = append(n.args, "-storage.backend", "filesystem", "-storage.filesystem.dir", s.path("bucket"),
			"-metastore.index.dlq-recovery-check-interval", "1s")
	}
	s.restart(func(dataDir string) { blockIndexShard(t, dataDir, group, bad) })
	s.push(5)

	// The block arrives as a dead letter, which stays in the queue when the group stops.
	letter := blockobject.DeadLetterOf("", objectShard, 0, parseID(t, bad)).Name()
	must(0, s.bucket.Put(t.Context(), letter, must(bad.MarshalVT())))
	cause := `entry \d+ \(it adds block ` + bad.GetId() + `\) cannot be applied`
	s.says(1, fmt.Sprintf(`(?s)group %d.*voters have stopped: %s.*skerry recover %d`, group, cause, group), "doctor")
	s.says(0, "stopped: "+cause, "status")
	stopped := slices.IndexFunc(s.nodes, func(n *process) bool { return strings.Contains(n.output.String(), "a replica has stopped") })
	n := s.nodes[stopped]
	n.stop()
	n.start()
	soon(t, "the replica to stop again", func() bool { return strings.Count(n.output.String(), "a replica has stopped") == 2 })
	n.awaitReady()
	s.ask(n.grpc)
	_, metrics := (&serverProcess{t: t, http: "http://" + n.http}).get("/metrics")
	if !strings.Contains(metrics, `skerry_group_replica_stopped{block="`+bad.GetId()) {
		t.Error("no metric names the block")
	}
	// After a crash, a replica may not know that the bad log entry is committed. That replica then waits for a leader, but no leader
	// is ever elected.
	crashed := s.nodes[(stopped+1)%3]
	crashed.kill()
	crashed.start()
	crashed.awaitReady()
	if now := must(clusterv1.NewMap(s.layout())).Group(group); len(now.Voters()) != 3 {
		t.Errorf("replicas were given up: %v", now)
	}

	s.says(0, "new: group 4", "recover", fmt.Sprint(group), "-to", s.path("recovered"), "-confirm", cluster)
	rejected := "dlq-rejected/" + strings.TrimPrefix(letter, "dlq/")
	rebuild := func(exit int) {
		t.Helper()
		s.says(exit, "quarantined.*dlq retry "+rejected, "rebuild", "-storage.filesystem.dir", s.path("bucket"))
		soon(t, "the dead letter to be set aside", func() bool { return countLetters(t, s.bucket) == 0 })
		s.wantAll()
	}
	rebuild(0)
	s.says(1, "1 quarantined", "check", "objects", "-storage.filesystem.dir", s.path("bucket"))

	s.restart(func(dataDir string) { damageEntries(t, dataDir, "zone-") })
	s.says(1, `(?s)group 1.*3 of 3 voters have stopped.*wrong checksum.*skerry recover -from`, "doctor")
	s.push(5)
	must(0, s.bucket.Put(t.Context(), letter, must(bad.MarshalVT())))
	wantExit(t, 0, "skerry rebuild", "recover", "-from", s.nodes[0].node, "-to", s.path("remains"), "-confirm", cluster)
	s.awaitReady()
	rebuild(1)

	// The recovery has not copied the bad row that made adding the block fail, so a retry now succeeds.
	s.says(0, "", "dlq", "retry", rejected)
	soon(t, "the block to be added", func() bool {
		return slices.ContainsFunc(s.blocksOf("a"), func(b *metastorev1.BlockMeta) bool { return b.GetId() == bad.GetId() })
	})
}

func TestDamagedReplicaIsLeftOut(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3, "-groups", "1")
	mustSkerry(t, "bench", "load", "-blocks", "200", "-days", "1", "-addr", s.addr, "-out", s.path("load.json"))
	before := s.layout()
	first := before.GetGroups()[1].Voters()[2] // the replica that a backup reads first
	at := slices.IndexFunc(s.nodes, func(n *process) bool { return n.nodeID() == first.GetNodeId() })
	n := s.nodes[at]
	damage := func() {
		s.ask(n.grpc)
		s.says(0, `(?m)^ *2 +`+first.GetNodeId()[:8]+`.* 200 `, "status")
		n.stop()
		damageTable(s.path(at), 2)
	}
	damage()
	n.start()
	n.awaitReady()
	s.says(0, "200 blocks saved", "backup", "-to", s.path("backups"))
	soon(t, "a new replica", func() bool {
		voters := s.layout().GetGroups()[1].Voters()
		return len(voters) == 3 && !slices.ContainsFunc(voters, func(r *clusterv1.Replica) bool { return r.GetReplicaId() == first.GetReplicaId() })
	})

	damage()
	s.lose((at+1)%3, (at+2)%3)
	wantExit(t, 1, "group 2: .*checksum", "inspect", "check", "-data-dir", s.path(at))
	offline := []string{"backup", "-data-dir", s.path(at), "-to", s.path("offline")}
	wantExit(t, 1, "group 2 cannot be read.*-force", offline...)
	wantExit(t, 0, "lacks all of group 2: its data is corrupt", append(offline, "-force")...)
	n.start()
	recovery := []string{"recover", "-from", n.node, "-to", s.path("recovered"), "-confirm", before.GetCluster().GetClusterId()}
	soon(t, "recover to ask for -force", func() bool {
		code, said := skerry(t, recovery...)
		return code == 1 && strings.Contains(said, "use -force")
	})
	wantExit(t, 0, "skerry rebuild", append(recovery, "-force")...)
}

func checksums(dir string) map[string][sha256.Size]byte {
	sums := map[string][sha256.Size]byte{}
	must(0, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			sums[path] = sha256.Sum256(must(os.ReadFile(path)))
		}
		return err
	}))
	return sums
}

// A bit flips in a log entry that a single server has already applied. Its store is intact, so a backup can still save the data.
func TestBackupOfAStoppedServer(t *testing.T) {
	t.Parallel()
	s := &site{objectWorker: objectWorker{t: t}, dir: t.TempDir()}
	s.bucket = must(objects.OpenFolder(s.path("bucket")))
	dir := s.path("data")
	s.s = startServe(t, dir, "-groups", "2", "-metastore.index.cleanup-interval", "0")
	soon(t, "the journal", func() bool {
		s.push(1)
		return slices.ContainsFunc(journals(dir), func(file string) bool { return bytes.Contains(must(os.ReadFile(file)), []byte("cart")) })
	})
	s.push(5)
	save := []string{"backup", "-data-dir", dir, "-to", s.path("saved")}
	wantExit(t, 1, "is running: stop it first", save...)
	s.s.stop()
	damageEntries(t, dir, "cart")

	wantExit(t, 1, `(?s)group 2: ok.*Raft log: group \d: .*wrong checksum`, "inspect", "check", "-data-dir", dir)
	s.s = startServe(t, dir)
	s.addr = s.s.conn.Target()
	s.says(0, "stopped: .*wrong checksum", "status")
	if code, said := s.s.get("/readyz"); code != http.StatusOK {
		t.Errorf("the server is not ready: %s", said)
	}
	s.s.kill()

	before := checksums(dir)
	wantExit(t, 0, fmt.Sprintf("%d blocks saved", s.segments), save...)
	wantExit(t, 1, "wrong checksum", "inspect", "check", "-data-dir", dir)
	if !maps.Equal(before, checksums(dir)) {
		t.Error("the data directory has changed")
	}
	// Swap in the Raft log of a new server. That log ends before the last entry that the store has applied.
	startServe(t, s.path("young"), "-groups", "2").stop()
	must(0, errors.Join(os.RemoveAll(filepath.Join(dir, "raft")), os.Rename(s.path("young/raft"), filepath.Join(dir, "raft"))))
	wantExit(t, 1, "but the store holds data up to entry", "inspect", "check", "-data-dir", dir)
	must(0, os.RemoveAll(filepath.Join(dir, "raft")))
	wantExit(t, 0, "the Raft log cannot be checked", save...)
	s.wantRestored(s.path("saved"))
	wantExit(t, 1, "not the data directory of a node", "backup", "-data-dir", s.path("nothing"), "-to", s.path("saved"))
}
