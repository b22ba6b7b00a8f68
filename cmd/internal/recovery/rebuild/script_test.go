package rebuild_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"iter"
	"maps"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/internal/profileids"
	"github.com/skerrydb/skerry/internal/profileids/profileidstest"
	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/shardgroup/removed"
	"github.com/skerrydb/skerry/storage/objects"
)

var rewrite = flag.Bool("rewrite", false, "write what the scripts print into them")

// TestScripts runs testdata/*.txt. Each case has blocks and commands, a line "----", and what the commands print.
//
//	NAME L1 @10 a/x=1-3,5 b/y=4 FLAG...   a block of level 1, whose id has second 10, with profiles by tenant and service
//	rebuild|restore|check OPTION...       a scan; see script.scan
//	deleted TENANT[/SERVICE] SECOND       a known deletion
//	orphans OPTION...                     the search for the objects of all known deletions
//	lose NAME                             deletes an object
//	grid N                                N×N blocks, which are not printed; see script.grid
//	derived                               the ids of later blocks are not random, as with profile_id_deterministic
//
// A profile's number is its time in seconds. 5n is profile 5 with a new id, 5v has another total value, and 5c has the
// same total in another function. The flags are explained in script.block.
//
// A case with readable contents must print the same if its ids are derived.
func TestScripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatal("no scripts", err)
	}
	for _, file := range files {
		content, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		var cases []string
		for paragraph := range strings.SplitSeq(strings.TrimSpace(string(content)), "\n\n") {
			input, _, _ := strings.Cut(paragraph, "\n----")
			output := runScript(t, input)
			cases = append(cases, input+"\n----\n"+output)
			if strings.Contains(input, "spoiled") {
				continue
			}
			if diff := cmp.Diff(output, runScript(t, "derived\n"+input)); diff != "" {
				t.Errorf("%s: derived ids change the output of\n%s\n%s", file, input, diff)
			}
		}
		got := strings.Join(cases, "\n")
		if *rewrite {
			if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
				t.Fatal(err)
			}
		} else if diff := cmp.Diff(string(content), got); diff != "" {
			t.Errorf("%s differs (-want +got); if that is intended, run with -rewrite:\n%s", file, diff)
		}
	}
}

// script is the state of one case. It is the bucket and the index too, so that it can inject the faults that flags ask for.
type script struct {
	*objects.Folder
	*fakeIndex
	t          *testing.T
	names      []string
	metas      map[string]*metastorev1.BlockMeta
	flags      map[string]words // by object name
	tombstones rebuild.Tombstones
	deletions  []backup.Deletion
	removals   map[string]*backup.Removal
	out        strings.Builder
	derived    bool
}

// words holds the flags or options of a line. Those without "=" have an empty value.
type words map[string]string

func wordsOf(fields []string) words {
	w := words{}
	for _, field := range fields {
		key, value, _ := strings.Cut(field, "=")
		w[key] = value
	}
	return w
}

func (w words) has(key string) bool {
	_, found := w[key]
	return found
}

func (w words) number(key string, otherwise int) int {
	if n, err := strconv.Atoi(w[key]); err == nil {
		return n
	}
	return otherwise
}

func atSecond(n int) time.Time { return epoch.Add(time.Duration(n) * time.Second) }

// scriptNow is the second in which all scans run.
const scriptNow = 1_000_000

func runScript(t *testing.T, input string) string {
	s := &script{
		Folder: folder(t), fakeIndex: newFakeIndex(), t: t,
		metas: map[string]*metastorev1.BlockMeta{}, flags: map[string]words{}, removals: map[string]*backup.Removal{},
	}
	for line := range strings.Lines(input) {
		fields := strings.Fields(line)
		switch fields[0] {
		case "#":
		case "rebuild", "restore", "check":
			fmt.Fprintf(&s.out, "> %s\n", strings.Join(fields, " "))
			s.scan(fields[0], wordsOf(fields[1:]))
		case "deleted":
			tenant, service, _ := strings.Cut(fields[1], "/")
			until := ulid.Timestamp(atSecond(s.integer(fields[2])))
			s.tombstones.Removed.NoteDeletion(&raftlogv1.DeletedService{Tenant: tenant, Service: service, Until: until})
			s.deletions = append(s.deletions, backup.Deletion{Tenant: tenant, Service: service, Until: until})
		case "orphans":
			s.orphans(wordsOf(fields[1:]))
		case "derived":
			s.derived = true
		case "lose":
			s.must(s.Delete(t.Context(), nameOf(s.metas[fields[1]])))
		case "grid":
			s.grid(s.integer(fields[1]))
		default:
			s.names = append(s.names, fields[0])
			s.block(fields[0], s.integer(fields[1][1:]), s.integer(fields[2][1:]), wordsOf(fields[3:]))
		}
	}
	return s.out.String()
}

func (s *script) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *script) integer(text string) int {
	n, err := strconv.Atoi(text)
	s.must(err)
	return n
}

// grid stores a block for each pair of a profile from 101 on and one from 201 on. No search can quickly refute a choice
// that leaves it fewer profiles of the second kind.
func (s *script) grid(n int) {
	for i := range n * n {
		s.block(fmt.Sprint("grid", i), 2, 100+i, words{"a/x": fmt.Sprintf("%d,%d", 101+i/n, 201+i%n)})
	}
}

func (s *script) rows(list string) (all []profileids.Row) {
	for item := range strings.SplitSeq(list, ",") {
		first, last, isRange := strings.Cut(strings.TrimRight(item, "nvc"), "-")
		if !isRange {
			last = first
		}
		for _, n := range seconds(s.integer(first), s.integer(last)) {
			row := profileids.Row{ID: profileidstest.RandomID(1), Series: 1, TimeNanos: uint64(n), Total: 5}
			if s.derived {
				row.ID = profileidstest.DerivedID(1)
			}
			row.ID[0] += byte(strings.Count(item, "n"))
			row.Content = uint64(strings.Count(item, "c"))
			row.Total += uint64(strings.Count(item, "v"))
			all = append(all, row)
		}
	}
	return all
}

// block stores a block. By default it is in shard 1, and was written 10 seconds after its id's time for each level.
func (s *script) block(name string, level, second int, flags words) {
	datasets := slices.DeleteFunc(slices.Sorted(maps.Keys(flags)), func(key string) bool { return !strings.Contains(key, "/") })
	tenant := ""
	if level > 0 {
		tenant, _, _ = strings.Cut(datasets[0], "/")
	}
	b := block(tenant, uint32(flags.number("shard", 1)), uint32(level), second, second+1, datasets...)
	b.Id = b.Id[:22] + fmt.Sprintf("%04d", len(s.metas))
	b.MinTime, b.MaxTime = math.MaxInt64, 0
	var content []byte
	for i, d := range b.Datasets {
		rows := s.rows(flags[datasets[i]])
		d.MinTime = atSecond(int(rows[0].TimeNanos)).UnixMilli()
		d.MaxTime = atSecond(int(rows[len(rows)-1].TimeNanos)).UnixMilli()
		b.MinTime, b.MaxTime = min(b.MinTime, d.MinTime), max(b.MaxTime, d.MaxTime)
		if !flags.has("opaque") || flags["opaque"] != "" { // The footer can be read, but the profiles cannot.
			content = profileidstest.Append(content, d, rows...)
		}
		if flags["opaque"] == datasets[i] { // The same for one dataset.
			clear(content[d.TableOfContents[0]:])
		}
		if flags.has("spoiled") { // The profiles can be read, but their contents cannot.
			profileidstest.Spoil(content, d)
		}
	}
	storeContent(s.t, s.Folder, b, content)
	object, ctx := nameOf(b), s.t.Context()
	s.metas[name] = b
	s.flags[object] = flags
	if flags.has("damaged") {
		s.must(s.Put(ctx, object, []byte("no footer")))
	}
	s.must(os.Chtimes(filepath.Join(s.Path(), object), time.Time{}, atSecond(flags.number("written", second+10*level))))
	named := &metastorev1.Tombstones{Blocks: &metastorev1.BlockTombstones{
		Tenant: tenant, Shard: b.Shard, CompactionLevel: b.CompactionLevel, Blocks: []string{b.Id},
	}}
	for key, value := range flags {
		switch key {
		case "indexed":
			s.blocks[object] = b
		case "absent": // The object does not exist.
			s.must(s.Delete(ctx, object))
		case "refused": // The index rejects the block.
			s.refused[object] = true
		case "ignored": // The index acknowledges the block, but does not list it.
			s.tombstoned[object] = true
		case "tombstone":
			s.tombstones.Note(named)
		case "undoable": // Retention has given the block a tombstone.
			s.tombstones.NoteUndoable(named)
		case "expired": // Retention has removed the tenant's blocks up to this one.
			s.tombstones.Note(&metastorev1.Tombstones{Shard: &metastorev1.ShardTombstone{
				Tenant: tenant, Shard: b.Shard, Timestamp: atSecond(second).UnixNano(), Duration: int64(time.Second),
			}})
		case "removed": // An operator has removed the block. The value may give the cause.
			s.removals[object] = &backup.Removal{
				Tenant: tenant, Shard: b.Shard, Block: b.Id, Object: object, ObjectBytes: int64(b.Size),
				Duplicate: value == "duplicate", Overlapping: value == "overlapping",
			}
		case "foreign": // The object has the footer of another block.
			footer, err := blockobject.Encode(block("other", b.Shard, 1, second, second, "other/x"))
			s.must(errors.Join(err, s.Put(ctx, object, footer)))
		case "littered": // Something else lies beside the object.
			s.must(s.Put(ctx, object+".old", nil))
		case "quarantined":
			s.must(s.Put(ctx, blockobject.QuarantinePrefix+b.Id+"/note", nil))
		case "letter": // The block has a dead letter.
			s.must(s.Put(ctx, blockobject.DeadLetterOf(tenant, b.Shard, b.CompactionLevel, ulid.MustParse(b.Id)).Name(), nil))
		case "resized", "archived", "vanishing", "unlisted", "busy", "opaque", "spoiled", "damaged", "shard", "written",
			"swept", "swept-folder", "left-behind":
		default:
			if !slices.Contains(datasets, key) {
				s.t.Fatalf("%s has the unknown flag %s", name, key)
			}
		}
	}
	if flags.has("resized") {
		b.Size++
	}
}

// GetRange fails for an archived object, and for the profiles of one that is vanishing, or archived=later.
func (s *script) GetRange(ctx context.Context, name string, offset, length int64) ([]byte, int64, error) {
	switch {
	case s.flags[name].has("archived") && (s.flags[name]["archived"] != "later" || offset >= 0):
		return nil, 0, objects.ErrUnreadable
	case s.flags[name].has("vanishing") && offset >= 0:
		return nil, 0, objects.ErrNotFound
	}
	return s.Folder.GetRange(ctx, name, offset, length)
}

// List leaves out the unlisted objects, as a listing that lags does.
func (s *script) List(ctx context.Context, options objects.ListOptions) iter.Seq2[objects.Entry, error] {
	var bucket objects.Bucket = s.Folder
	for name, flags := range s.flags {
		if flags.has("unlisted") {
			bucket = lagging{bucket, name}
		}
	}
	return bucket.List(ctx, options)
}

// Forget leaves busy blocks in the index.
func (s *script) Forget(ctx context.Context, tenant string, shard uint32, ids []string, replaced bool) ([]string, error) {
	for _, b := range s.metas {
		if s.flags[nameOf(b)].has("busy") {
			ids = slices.DeleteFunc(ids, func(id string) bool { return id == b.Id })
		}
	}
	return s.fakeIndex.Forget(ctx, tenant, shard, ids, replaced)
}

// scan runs a command, and prints its findings and the index afterwards. The options are named like the command's flags.
// That of restore, backup=SECOND, is the time of the backup.
func (s *script) scan(command string, w words) {
	found := map[string]rebuild.Finding{}
	var repeats []rebuild.Repeat
	s.remembered = nil
	o := rebuild.Options{
		Concurrency: 4, Now: atSecond(scriptNow), MinAge: time.Minute, Tombstones: s.tombstones, Tenant: w["tenant"],
		DryRun: w.has("dry-run"), Doubtful: w.has("doubtful"), Overlapping: rebuild.Decision(w["overlapping"]),
		Found:    func(f rebuild.Finding) { found[f.Object] = f },
		Doubled:  func(r rebuild.Repeat) { repeats = append(repeats, r) },
		Removals: func(context.Context) (map[string]*backup.Removal, error) { return s.removals, nil },
		IgnoreSegment: func(_ context.Context, _ uint32, id string) error {
			s.remembered = append(s.remembered, id)
			return nil
		},
	}
	if w.has("since") {
		o.Since = atSecond(w.number("since", 0))
	}
	if w.has("leftovers") {
		o.Leftover = func(rebuild.Leftover) {}
	}
	if command == "restore" {
		o.Restored = &rebuild.Restored{Index: s, At: atSecond(w.number("backup", 0)), DropAbsent: w.has("drop-absent")}
	}
	o.Undo = w.has("undo")
	var unwanted []string
	o.Unwanted = func(l rebuild.Leftover) {
		unwanted = append(unwanted, s.nameOfID(l.ID)+map[bool]string{true: "(undoable)"}[l.Undoable])
	}
	s.record(w)
	scan := func() (rebuild.Counts, error) { return rebuild.Run(s.t.Context(), s, s, o) }
	if command == "check" {
		scan = func() (rebuild.Counts, error) { return rebuild.Check(s.t.Context(), s, s, o) }
	}
	counts, err := scan()
	s.must(err)
	for _, repeat := range repeats {
		if w.has("repair") {
			done, err := rebuild.Remove(s.t.Context(), s, repeat)
			if s.must(err); done {
				found[repeat.Object] = rebuild.Finding{Verdict: rebuild.Removed, Detail: found[repeat.Object].Detail}
			}
		}
	}
	s.print(found)
	if len(unwanted) > 0 && command != "check" && !o.DryRun {
		fmt.Fprintf(&s.out, "tombstones: %s\n", unwanted)
	}
	if counts.OverlapDoubles+counts.OverlapLoses > 0 {
		fmt.Fprintf(&s.out, "add doubles %d, skip loses %d\n", counts.OverlapDoubles, counts.OverlapLoses)
	}
}

// orphans prints each orphan, the deletions whose data it may have, and why it must stay.
func (s *script) orphans(w words) {
	s.record(w)
	var lines []string
	options := rebuild.Options{Concurrency: 4, Tombstones: s.tombstones}
	s.must(rebuild.FindOrphans(s.t.Context(), s, s, options, s.deletions, func(o rebuild.Orphan) {
		object, reason, stays := strings.Cut(o.Stays, " ")
		at, _ := blockobject.Parse(object)
		id := at.ID.String()
		if !stays {
			id, reason = o.ID, "is deleted"
		}
		var of []string
		for _, d := range o.Of {
			of = append(of, d.Tenant+"/"+d.Service)
		}
		reason, _, _ = strings.Cut(strings.ReplaceAll(reason, " (", ":"), ":")
		lines = append(lines, fmt.Sprintln(s.nameOfID(id), of, reason))
	}))
	slices.Sort(lines)
	fmt.Fprintf(&s.out, "> orphans\n%s", strings.Join(lines, ""))
}

// record writes the bucket's records. With passed=SECOND, retention has got that far with each period-TENANT=SECONDS.
// The blocks with the flags swept, swept-folder and left-behind are named in them.
func (s *script) record(w words) {
	ofGroup := removed.Record{
		Ranges:  []*clusterv1.RangeRef{{Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT}, {Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM}},
		Folders: map[string]time.Time{}, Periods: map[string]time.Duration{},
	}
	var ofMigration removed.Record
	for _, b := range s.metas {
		tenant, flags := b.TenantName(), s.flags[nameOf(b)]
		for _, d := range b.Datasets {
			ofGroup.Periods[b.StringAt(d.Tenant)] = time.Duration(w.number("period-"+b.StringAt(d.Tenant), 0)) * time.Second
		}
		switch {
		case flags.has("swept"):
			ofGroup.Objects = append(ofGroup.Objects, nameOf(b))
		case flags.has("swept-folder"):
			partition := ulid.MustParse(b.Id).Timestamp().Truncate(6 * time.Hour)
			ofGroup.Folders[removed.Folder(tenant, b.Shard)] = partition.Add(6 * time.Hour)
		case flags.has("left-behind"):
			ofMigration.Objects = append(ofMigration.Objects, nameOf(b))
		}
	}
	ofGroup.Passed = atSecond(w.number("passed", 0))
	written := atSecond(w.number("passed", scriptNow))
	s.must(errors.Join(ofGroup.Put(s.t.Context(), s, "group-2", written), ofMigration.Put(s.t.Context(), s, "migration", written)))
}

func (s *script) nameOfID(id string) string {
	return s.names[slices.IndexFunc(s.names, func(name string) bool { return s.metas[name].Id == id })]
}

var recordID = regexp.MustCompile(`removal-\S+`)

func (s *script) print(found map[string]rebuild.Finding) {
	var listed, ignored []string
	for _, name := range s.names {
		b := s.metas[name]
		if s.blocks[nameOf(b)] != nil {
			listed = append(listed, name)
		}
		if slices.Contains(s.remembered, b.Id) {
			ignored = append(ignored, name)
		}
		f, reported := found[nameOf(b)]
		if !reported {
			continue
		}
		line := name + " " + string(f.Verdict)
		if f.Unproven {
			line += ", unproven"
		}
		if f.Detail != "" {
			line += ": " + recordID.ReplaceAllString(f.Detail, "RECORD")
		}
		for other, meta := range s.metas {
			line = strings.ReplaceAll(line, meta.Id, other)
		}
		fmt.Fprintln(&s.out, line)
	}
	fmt.Fprintln(&s.out, "index:", listed)
	if len(ignored) > 0 {
		fmt.Fprintln(&s.out, "later adds are ignored:", ignored)
	}
}

// Each verdict that the package declares must occur in a script.
func TestScriptsHaveEveryVerdict(t *testing.T) {
	var all []byte
	files, _ := filepath.Glob("testdata/*.txt")
	for _, file := range files {
		content, _ := os.ReadFile(file)
		all = append(all, content...)
	}
	source, err := os.ReadFile("findings.go")
	verdicts := regexp.MustCompile(` Verdict = "(\w+)"`).FindAllSubmatch(source, -1)
	if len(verdicts) == 0 {
		t.Fatal("findings.go declares no verdicts", err)
	}
	for _, verdict := range verdicts {
		if !regexp.MustCompile(`(?m)^\w+ ` + string(verdict[1]) + `($|[:,])`).Match(all) {
			t.Errorf("no script has the verdict %s", verdict[1])
		}
	}
}
