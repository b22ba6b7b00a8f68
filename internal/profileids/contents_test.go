package profileids_test

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"maps"
	"os"
	"slices"
	"testing"

	"github.com/skerrydb/skerry/internal/profileids"
	"github.com/skerrydb/skerry/internal/profileids/profileidstest"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// recorded returns an object that Pyroscope 2.5.1 has written, and its dataset. The result was compacted from the two
// segments. The last digits of a profile's time say what was pushed:
//
//	segment1   1   three samples, with an inlined function, a name of 304 bytes, and a frame that is only an address
//	          10   1,100 samples in as many functions, so that each table has two blocks
//	segment2   2   the samples of 1, listed and numbered in reverse
//	        3..8   those of 1, each with one change: a name, a line number, the address, two values swapped, two frames
//	               swapped, the inlined function's name
func recorded(t testing.TB, name string) (*memory, *metastorev1.Dataset) {
	content, err := os.ReadFile("testdata/" + name + ".bin")
	if err != nil {
		t.Fatal(err)
	}
	block, err := blockobject.Read(t.Context(), &memory{content: content}, name)
	if err != nil {
		t.Fatal(err)
	}
	return &memory{content: content}, block.Datasets[0]
}

// contents returns the rows of a dataset with their contents, by the last digits of their times.
func contents(t testing.TB, bucket *memory, dataset *metastorev1.Dataset) (map[uint64]profileids.Row, error) {
	rows := map[uint64]profileids.Row{}
	found := func(row profileids.Row) { rows[row.TimeNanos%100] = row }
	return rows, profileids.Each(t.Context(), bucket, "x", dataset, true, found)
}

func TestContentsOfRealProfiles(t *testing.T) {
	read := func(name string) map[uint64]profileids.Row {
		bucket, dataset := recorded(t, name)
		rows, err := contents(t, bucket, dataset)
		if err != nil || bucket.reads != 2 {
			t.Fatalf("%s: %v after %d requests, want 2", name, err, bucket.reads)
		}
		return rows
	}
	pushed := read("segment1")
	maps.Copy(pushed, read("segment2"))
	if compacted := read("result"); len(pushed) != 9 || !maps.Equal(pushed, compacted) {
		t.Errorf("the segments have %v, but the result has %v", pushed, compacted)
	}
	for a, first := range pushed {
		if !first.ID.Random() || first.Content == 0 {
			t.Errorf("profile %d is %v", a, first)
		}
		for b, second := range pushed {
			if equal := first.Content == second.Content; a < b && equal != (b == 2) {
				t.Errorf("profiles %d and %d have equal contents: %t", a, b, equal)
			}
		}
	}
}

// The first two datasets differ only in their symbols, and the third has no samples.
func TestOutermostFramesCount(t *testing.T) {
	seen := map[uint64]bool{0: true}
	for _, row := range []profileids.Row{{Total: 1, Content: 1}, {Total: 1, Content: 2}, {}} {
		dataset := &metastorev1.Dataset{}
		rows, err := contents(t, &memory{content: profileidstest.Append(nil, dataset, row)}, dataset)
		if err != nil || seen[rows[0].Content] {
			t.Errorf("%v has the contents %d, which are unknown or another's: %v", row, rows[0].Content, err)
		}
		seen[rows[0].Content] = true
	}
}

// A corrupt profile that passed for a different one would be added beside its copy.
func TestCorruptionChangesNoContents(t *testing.T) {
	bucket, dataset := recorded(t, "segment2")
	want, err := contents(t, bucket, dataset)
	if err != nil {
		t.Fatal(err)
	}
	unreadable, step := 0, uint64(1)
	if testing.Short() {
		step = 17
	}
	for i := uint64(0); i < dataset.Size; i += step {
		bucket.content[i] ^= 4
		got, err := contents(t, bucket, dataset)
		bucket.content[i] ^= 4
		if errors.Is(err, profileids.ErrUnreadable) {
			unreadable++
		} else if err != nil || !maps.Equal(got, want) {
			t.Errorf("with byte %d changed, the rows are %v, %v", i, got, err)
		}
	}
	if unreadable == 0 {
		t.Error("no change was noticed")
	}
}

// withSymbols returns a dataset of one row, whose only sample has the given stack trace and value.
func withSymbols(symbols []byte, total, stack, value uint64) (*memory, *metastorev1.Dataset) {
	one := func(name string, n uint64) profileidstest.Column {
		return profileidstest.Column{Name: name, Values: binary.LittleEndian.AppendUint64(nil, n)}
	}
	file := profileidstest.Parquet(1, column("ID", 16), column("SeriesIndex", 8), column("TimeNanos", 8),
		one("TotalValue", total), one("StacktraceID", stack), one("Value", value))
	index := profileidstest.Index(1)
	content := slices.Concat(file, index, symbols)
	toc := []uint64{0, uint64(len(file)), uint64(len(file) + len(index))}
	return &memory{content: content}, &metastorev1.Dataset{TableOfContents: toc, Size: uint64(len(content))}
}

func TestUnreadableContents(t *testing.T) {
	good := profileidstest.Symbols("main")
	nextVersion := slices.Clone(good)
	nextVersion[len(good)-268+7]++
	for name, c := range map[string]struct {
		symbols             []byte
		total, stack, value uint64
		size                uint64
		readable            bool
	}{
		"intact":                 {symbols: good, total: 5, stack: 1, value: 5, readable: true},
		"no symbols":             {total: 5, stack: 1, value: 5},
		"too few bytes":          {symbols: good[:267], total: 5, stack: 1, value: 5},
		"another version":        {symbols: nextVersion, total: 5, stack: 1, value: 5},
		"an unknown stack trace": {symbols: good, total: 5, stack: 2, value: 5},
		"a smaller total":        {symbols: good, total: 4, stack: 1, value: 5},
		"a larger total":         {symbols: good, total: 6, stack: 1, value: 5},
		"no total":               {symbols: good, stack: 1, value: 5},
		"a dataset too small":    {symbols: good, total: 5, stack: 1, value: 5, size: 1},
		"a dataset too large":    {symbols: good, total: 5, stack: 1, value: 5, size: 1 << 30},
	} {
		bucket, dataset := withSymbols(c.symbols, c.total, c.stack, c.value)
		if c.size > 0 {
			dataset.Size = c.size
		}
		_, err := contents(t, bucket, dataset)
		if c.readable && err != nil || !c.readable && !errors.Is(err, profileids.ErrUnreadable) {
			t.Errorf("%s: %v", name, err)
		}
		if c.size > 0 && bucket.reads > 1 {
			t.Errorf("%s: the symbols were requested", name)
		}
	}
}

// The target corrects the checksums, so that the decoders get to see the changes.
func FuzzSymbols(f *testing.F) {
	bucket, dataset := recorded(f, "segment2")
	f.Add(bucket.content[dataset.TableOfContents[2]:dataset.Size])
	f.Add(profileidstest.Symbols("main", "work"))
	f.Fuzz(func(t *testing.T, symbols []byte) {
		symbols = slices.Clone(symbols)
		if len(symbols) >= 268 {
			word := func(at int) []byte { return symbols[len(symbols)-268+at:] }
			for _, at := range [][3]int{{52, 60, 108}, {116, 120, 124}, {180, 184, 188}, {212, 216, 220}} {
				table := symbols[min(len(symbols), int(binary.BigEndian.Uint32(word(at[0])))):]
				table = table[:min(len(table), int(binary.BigEndian.Uint32(word(at[1]))))]
				binary.BigEndian.PutUint32(word(at[2]), crc32.Checksum(table, crc32.MakeTable(crc32.Castagnoli)))
			}
		}
		bucket, dataset := withSymbols(symbols, 1, 1, 1)
		if _, err := contents(t, bucket, dataset); err != nil && !errors.Is(err, profileids.ErrUnreadable) {
			t.Error(err)
		}
	})
}
