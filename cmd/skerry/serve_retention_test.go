package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/cmd/internal/commands/blocks"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// metric returns the sum of a metric over its labels.
func (s *serverProcess) metric(name string) float64 {
	s.t.Helper()
	_, body := s.get("/metrics")
	sum := 0.0
	for _, match := range regexp.MustCompile(`(?m)^`+name+`(?:\{.*\})? (\S+)$`).FindAllStringSubmatch(body, -1) {
		value, err := strconv.ParseFloat(match[1], 64)
		if err != nil {
			s.t.Fatal(err)
		}
		sum += value
	}
	return sum
}

func (s *serverProcess) await(what string, met func() bool) {
	s.t.Helper()
	deadline := time.Now().Add(time.Minute)
	for !met() {
		if time.Now().After(deadline) {
			s.t.Fatalf("no %s within a minute\n%s", what, s.stderr.String())
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// A mistyped retention period removes nothing. Retention waits for an approval, and then removes only what was approved.
func TestServeAsksBeforeRetentionLeaps(t *testing.T) {
	dir := t.TempDir()
	args := []string{"-groups", "1", "-metastore.index.cleanup-interval", "1s", "-retention-period"}
	s := startServe(t, dir, append(args, "31d")...)
	address := s.conn.Target()
	files, err := filepath.Glob(*blockFiles)
	if err != nil {
		t.Fatal(err)
	}
	mustSkerry(t, append([]string{"block", "add", "-end", "now-10d", "-addr", address}, files...)...)
	const sweeps = "skerry_retention_sweeps_total"
	before, seen := s.blocksHeld(), s.metric(sweeps)
	s.await("sweeps", func() bool { return s.metric(sweeps) >= seen+2 })
	if left := s.blocksHeld(); before == 0 || left != before {
		t.Fatalf("%d blocks of %d are left", left, before)
	}
	// The cluster takes over its bucket some time after a client has added a block. Wait for the take-over before restarting: a
	// completed take-over survives a restart, but the cluster forgets that a client has added a block.
	eventuallySaid(t, "WARNING: objects: objects-unset", "doctor", "-addr", address)
	s.stop()

	s = startServe(t, dir, append(args, "3d")...)
	address = s.conn.Target()
	s.await("question", func() bool { return s.metric("skerry_retention_index_shards_awaiting_approval") > 0 })
	eventuallySaid(t, "retention-asks", "doctor", "-addr", address)
	eventuallySaid(t, "WARNING: objects: objects-unset", "doctor", "-addr", address)
	if left := s.blocksHeld(); left != before {
		t.Fatalf("%d blocks of %d are left before anybody approved", left, before)
	}
	plan := mustSkerry(t, "retention", "plan", "-addr", address)
	approve := regexp.MustCompile(`(?m)^skerry (retention approve -period 3d -until \S+ -addr \S+)$`).FindStringSubmatch(plan)
	if approve == nil {
		t.Fatalf("the plan does not say how to approve:\n%s", plan)
	}
	command := strings.Fields(approve[1])
	if said := mustSkerry(t, append(command, "-dry-run")...); !strings.Contains(said, "would be approved:") {
		t.Errorf("said %s", said)
	}
	mustSkerry(t, command...)
	s.await("removal", func() bool { return s.blocksHeld() == 0 })
	s.await("end of the question", func() bool { return s.metric("skerry_retention_index_shards_awaiting_approval") == 0 })
	s.stop()
}

// retention undo restores removed blocks from their objects, and retention does not remove them again right away.
func TestServeUndoesRetention(t *testing.T) {
	folder, err := objects.OpenFolder(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	s := startServe(t, t.TempDir(), "-groups", "1", "-metastore.index.cleanup-interval", "1s", "-retention-period", "3d")
	files, err := filepath.Glob(*blockFiles)
	if err != nil {
		t.Fatal(err)
	}
	by, err := blocks.ShiftTo(time.Now().Add(-10*24*time.Hour), files)
	if err != nil {
		t.Fatal(err)
	}
	blocks := liveBlocks(t, 0)
	for _, block := range blocks {
		if err := shift(block, by); err != nil {
			t.Fatal(err)
		}
	}
	begin := time.Now().UTC().Add(-time.Minute).Format(time.RFC3339)
	storeAndAdd(t, folder, s, blocks)
	const sweeps, asked = "skerry_retention_sweeps_total", "skerry_retention_index_shards_awaiting_approval"
	// The blocks were already expired when they were added, as after an import or a rebuild.
	s.await("question", func() bool { return s.metric(asked) > 0 })
	if left := s.blocksHeld(); left != uint64(len(blocks)) {
		t.Fatalf("%d blocks of %d are left before anybody approved", left, len(blocks))
	}
	until := time.Now().UTC().Add(-3 * 24 * time.Hour).Format(time.RFC3339)
	mustSkerry(t, "retention", "approve", "-period", "3d", "-until", until, "-addr", s.conn.Target())
	s.await("removal", func() bool { return s.blocksHeld() == 0 && s.metric(asked) == 0 })

	if list := mustSkerry(t, "tombstones", "list", "-addr", s.conn.Target()); !strings.Contains(list, "in 23h") {
		t.Errorf("objects are not kept for a day: %s", list)
	}
	args := []string{"retention", "undo", "-addr", s.conn.Target(), "-o", "json", "-min-age", "0", "-storage.filesystem.dir", folder.Path(), "-since"}
	scanObjects(t, 0, append(args, begin, "-dry-run")...)
	if got := scanObjects(t, 0, append(args, begin)...); got.Verdicts[rebuild.Added] != uint64(len(blocks)) {
		t.Fatalf("%+v, want %d added", got, len(blocks))
	}
	s.await("question", func() bool { return s.metric(asked) > 0 })
	seen := s.metric(sweeps)
	s.await("sweeps", func() bool { return s.metric(sweeps) >= seen+2 })
	if left := s.blocksHeld(); left != uint64(len(blocks)) {
		t.Errorf("%d blocks of %d are left after the undo", left, len(blocks))
	}
	if list := mustSkerry(t, "tombstones", "list", "-addr", s.conn.Target()); !strings.Contains(list, "0 tombstones") {
		t.Errorf("objects are still to be deleted: %s", list)
	}
	// A repeat finds nothing to do.
	if got := scanObjects(t, 0, append(args, begin)...); got.Verdicts[rebuild.Added] != 0 || got.Verdicts[rebuild.Indexed] != uint64(len(blocks)) {
		t.Errorf("%+v", got)
	}
	s.stop()
}

// A new size limit asks first, and then removes the oldest blocks of its tenant only. A purge ends the day of their undo.
func TestServeLimitsSize(t *testing.T) {
	dir := t.TempDir()
	overrides, metadata := filepath.Join(dir, "overrides.yaml"), filepath.Join(dir, "blocks.pb")
	var blocks []byte
	for i := range 20 {
		created := time.Now().Add(-time.Duration(i/2) * 24 * time.Hour)
		block, _ := (&metastorev1.BlockMeta{
			Id: ulid.MustNewDefault(created).String(), Tenant: 1, Shard: uint32(1 + i%3), CompactionLevel: 3, Size: 1 << 20,
			MinTime: created.UnixMilli(), MaxTime: created.UnixMilli(), StringTable: []string{"", []string{"big", "other"}[i%2]},
			Datasets: []*metastorev1.Dataset{{Tenant: 1, MinTime: created.UnixMilli(), MaxTime: created.UnixMilli()}},
		}).MarshalVT()
		blocks = append(binary.BigEndian.AppendUint32(blocks, uint32(len(block))), block...)
	}
	limit := []byte("overrides: {big: {skerry_max_stored_bytes: 4MiB}}")
	if err := errors.Join(os.WriteFile(overrides, limit, 0o600), os.WriteFile(metadata, blocks, 0o600)); err != nil {
		t.Fatal(err)
	}
	s := startServe(t, t.TempDir(), "-groups", "1", "-metastore.index.cleanup-interval", "1s", "-runtime-config.file", overrides)
	run := s.says
	run("block add "+metadata, "added 20 blocks")
	eventuallySaid(t, `tenant "big": retention-asks`, "doctor", "-addr", s.conn.Target())
	run("usage", `^big +10 .* 4MiB +250 % +\d\.\d days +4.0 MiB$`)
	approve := run("retention plan", `^skerry (retention approve -plan \w+) -addr`)[1]
	until := time.Now().UTC().Format(time.RFC3339)
	run("retention approve -dry-run -tenant big -size-limit 4194304 -until "+until, ` 6\.0 MiB +big$`)
	run(approve+" -dry-run", "would be approved")
	run("tombstones list", "^0 tombstones")
	run(approve, ` 6\.0 MiB +big$`)
	run("usage", `^other +10 .*\nbig +4 .* 100 % `)
	run("retention purge other -confirm other", "of 0 removals")
	run("retention purge big -dry-run", "would delete the objects of 6 removals")
	run("tombstones list", "in 23h")
	run("retention purge big -confirm big -reason full", "now delete the objects of 6 removals")
	run("retention purge big -confirm big", "of 0 removals")
	run("events -tenant big", `PurgeRetained.*with the reason "full"`)
	if list := mustSkerry(t, "tombstones", "list", "-addr", s.conn.Target()); strings.Contains(list, "in 23h") {
		t.Errorf("objects are still kept for a day: %s", list)
	}
	s.stop()
}

// says runs a command against the server, and returns the match of a pattern in its output.
func (s *serverProcess) says(command, want string) []string {
	s.t.Helper()
	said := mustSkerry(s.t, append(strings.Fields(command), "-addr", s.conn.Target())...)
	match := regexp.MustCompile("(?m)" + want).FindStringSubmatch(said)
	if match == nil {
		s.t.Fatalf("%s says\n%s\nwant %s", command, said, want)
	}
	return match
}

// history returns one block of 1 MiB for each of a tenant's last partitions, the newest first.
func history(tenant string, shard uint32, partitions int) (blocks []*metastorev1.BlockMeta) {
	for i := range time.Duration(partitions) {
		created := time.Now().Add(-time.Minute - i*6*time.Hour)
		at := created.UnixMilli()
		blocks = append(blocks, &metastorev1.BlockMeta{
			Id: ulid.MustNewDefault(created).String(), Tenant: 1, Shard: shard, CompactionLevel: 3, Size: 1 << 20,
			MinTime: at, MaxTime: at, StringTable: []string{"", tenant},
			Datasets: []*metastorev1.Dataset{{Tenant: 1, MinTime: at, MaxTime: at}},
		})
	}
	return blocks
}

// awaitSweeps waits until each of the given number of groups has run a whole sweep that started after the call.
func (s *serverProcess) awaitSweeps(groups float64) {
	s.t.Helper()
	const complete = `skerry_retention_sweeps_total{outcome="complete"}`
	before := s.metric(complete)
	s.await("sweeps", func() bool { return s.metric(complete) >= before+3*groups })
}

// addInOrder adds blocks one after the other.
func (s *serverProcess) addInOrder(blocks []*metastorev1.BlockMeta) {
	s.t.Helper()
	for _, block := range blocks {
		if err := s.add(block); err != nil {
			s.t.Fatal(err)
		}
	}
}

// One command approves a new default limit for the tenants that the plan has shown, in all groups.
func TestServeApprovesAPlan(t *testing.T) {
	// No sweep runs, so only the approval removes blocks.
	s := startServe(t, t.TempDir(), "-groups", "3", "-metastore.index.cleanup-interval", "1h", "-retention-max-stored-bytes", "4MiB")
	const tenants = 8
	for i := range tenants {
		s.addInOrder(history(fmt.Sprint("t", i), 1, 12))
	}
	approve := s.says("retention plan", `^skerry (retention approve -plan \w+) -addr`)[1]
	s.addInOrder(history("later", 1, 12))
	approved := s.says(approve, `(?s).*`)[0]
	groups := map[string]bool{}
	for _, row := range regexp.MustCompile(`(?m)^ *(\d+) .* t\d$`).FindAllStringSubmatch(approved, -1) {
		groups[row[1]] = true
	}
	if held := s.blocksHeld(); held != tenants*4+12 || len(groups) < 2 {
		t.Errorf("%d blocks are left after:\n%s", held, approved)
	}
	s.says("usage", `^later +12 `)
	s.stop()
}

// An undo for one tenant brings back only that tenant's blocks, and its neighbour's limit works without an approval.
func TestServeUndoesOneTenant(t *testing.T) {
	folder, err := objects.OpenFolder(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	// Both tenants' names are equally long, so all objects have the same size.
	shop, news := history("shop", 1, 20), history("news", 1, 7)
	recent := history("news", 1, 1)
	for _, block := range slices.Concat(shop, news, recent) {
		storeObject(t, folder, block)
	}
	limit := fmt.Sprint(6 * news[0].Size)
	s := startServe(t, t.TempDir(), "-groups", "1", "-metastore.index.cleanup-interval", "1s", "-retention-max-stored-bytes", limit)
	s.addInOrder(news[1:])
	s.awaitSweeps(1)
	s.addInOrder(news[:1])
	s.await("removal for growth", func() bool { return s.blocksHeld() == 6 })
	slices.Reverse(shop) // The oldest blocks come first, so that they do not pass for growth.
	s.addInOrder(shop)
	s.says(s.says("retention plan -tenant shop", `^skerry (retention approve -plan \w+) -addr`)[1], "shop$")
	s.says("usage", `^shop +6 `)

	undone := scanObjects(t, 0, "retention", "undo", "-tenant", "shop", "-since", "-1h", "-addr", s.conn.Target(),
		"-o", "json", "-min-age", "0", "-storage.filesystem.dir", folder.Path())
	if undone.Verdicts[rebuild.Added] != 14 {
		t.Fatalf("%+v, want 14 added", undone)
	}
	s.addInOrder(recent)
	s.await("removal for the other tenant", func() bool { return s.blocksHeld() == 20+6 })
	s.says("usage", `^shop +20 .*\nnews +6 `)
	s.says("retention plan", `shop .*earlier removals were undone`)
	s.says("retention purge news -dry-run", "of 2 removals")
	s.stop()
}

// A rebalance does not divide a tenant with a size limit, so the limit still works afterwards.
func TestServeRebalanceKeepsALimitedTenantWhole(t *testing.T) {
	s := startServe(t, t.TempDir(), "-groups", "4", "-metastore.index.cleanup-interval", "1s", "-retention-max-stored-bytes", "4000MiB")
	// With this many shards the tenant is large by its index size. Whether its load counts depends on the machine's speed.
	const shards = 20
	add := func(partitions int) {
		for shard := range uint32(shards) {
			blocks := history("big", 1+shard, partitions)
			for _, block := range blocks {
				block.Size = (400 << 20) / shards
			}
			s.addInOrder(blocks)
		}
	}
	add(10)
	s.awaitSweeps(4)
	s.says("rebalance plan", "of size 4.00(?s:.*)is not divided, because its size limit works only within one group")
	s.says("rebalance start -wait", "")
	add(1)
	s.await("removal", func() bool { return s.blocksHeld() == 10*shards })
	s.stop()
}
