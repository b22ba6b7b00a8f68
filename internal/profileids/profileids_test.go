package profileids_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/skerrydb/skerry/internal/profileids"
	"github.com/skerrydb/skerry/internal/profileids/profileidstest"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// memory is an in-memory bucket with a single object.
type memory struct {
	content []byte
	reads   int
}

func (m *memory) GetRange(_ context.Context, _ string, offset, length int64) ([]byte, int64, error) {
	m.reads++
	size := int64(len(m.content))
	if offset < 0 {
		offset = max(0, size+offset)
	}
	offset = min(offset, size)
	return m.content[offset:min(size, offset+length)], size, nil
}

// object places a dataset at a non-zero offset, as in the middle of an object.
func object(file, index []byte) (*memory, *metastorev1.Dataset) {
	end := uint64(6 + len(file))
	return &memory{content: slices.Concat([]byte("before"), file, index, []byte("after"))},
		&metastorev1.Dataset{TableOfContents: []uint64{6, end, end + uint64(len(index))}}
}

// series holds the fingerprints of the rows that counted returns.
var series = []uint64{100, 101, 102, 103, 104, 105, 106}

// counted returns n rows whose totals need from 0 to 64 bits.
func counted(n int) []profileids.Row {
	rows := make([]profileids.Row, n)
	for i := range rows {
		rows[i] = profileids.Row{
			ID: profileids.ID{0: byte(i), 15: byte(i >> 8)}, Series: series[i*i%len(series)],
			TimeNanos: 1e18 + uint64(i), Total: uint64(i) * 0x9e3779b97f4a7c15 >> (i / 8),
		}
	}
	return rows
}

// written returns the Parquet file and the index of a dataset with the given rows.
func written(rows ...profileids.Row) (file, index []byte) {
	dataset := &metastorev1.Dataset{}
	content := profileidstest.Append(nil, dataset, rows...)
	toc := dataset.TableOfContents
	return content[:toc[1]:toc[1]], content[toc[1]:toc[2]]
}

// library returns a file of counted(600) from the Parquet library that Pyroscope uses. Like real files, it has delta-encoded columns,
// other columns (some nested), several row groups, and several pages per group.
func library(t testing.TB) []byte {
	file, err := os.ReadFile("testdata/rows.parquet")
	if err != nil {
		t.Fatal(err)
	}
	return file
}

func TestRead(t *testing.T) {
	check := func(name string, file, index []byte, want []profileids.Row, reads int) {
		bucket, dataset := object(file, index)
		got, err := read(t.Context(), bucket, "x", dataset)
		if err != nil || !slices.Equal(got, want) || bucket.reads > reads {
			t.Errorf("%s: %d rows after %d reads, %v; want %d after at most %d", name, len(got), bucket.reads, err, len(want), reads)
		}
	}
	check("zeros", fileOf(column("SeriesIndex", 8), column("TimeNanos", 8)), profileidstest.Index(0), []profileids.Row{{}}, 1)
	check("a library's", library(t), profileidstest.Index(series...), counted(600), 1)
	for n, reads := range map[int]int{0: 1, 3: 1, 50_000: 4} {
		file, index := written(counted(n)...)
		check(fmt.Sprint(n, " rows"), file, index, counted(n), reads)
	}
}

func column(name string, width int) profileidstest.Column {
	return profileidstest.Column{Name: name, Values: make([]byte, width)}
}

// fileOf returns a file of one row, with an id, a total and some more columns.
func fileOf(more ...profileidstest.Column) []byte {
	return profileidstest.Parquet(1, append(more, column("ID", 16), column("TotalValue", 8))...)
}

// Every kind of unsupported or corrupt dataset returns ErrUnreadable.
func TestUnreadable(t *testing.T) {
	good, index := written(counted(3)...)
	want := func(name string, bucket *memory, dataset *metastorev1.Dataset) {
		if rows, err := read(t.Context(), bucket, "x", dataset); !errors.Is(err, profileids.ErrUnreadable) {
			t.Errorf("%s: %d rows, %v", name, len(rows), err)
		}
	}
	for name, file := range map[string][]byte{
		"empty": nil, "short": []byte("PAR1"), "no magic": append(slices.Clone(good), 0), "text": []byte("a text that is no Parquet file at all"),
		"a long footer": []byte("PAR1\xff\xff\xff\xffPAR1"), "no footer": []byte("PAR1\x00\x00\x00\x00PAR1"),
		"no times":                    fileOf(column("SeriesIndex", 8)),
		"series under another name":   fileOf(column("Series", 8), column("TimeNanos", 8)),
		"times of an unexpected size": fileOf(column("SeriesIndex", 8), column("TimeNanos", 12)),
		"compressed":                  bytes.Replace(good, []byte("TimeNanos\x16\x00"), []byte("TimeNanos\x16\x02"), 1),
		"too few times":               fileOf(column("SeriesIndex", 8), column("TimeNanos", 0)),
		"too many times":              fileOf(column("SeriesIndex", 8), column("TimeNanos", 16)),
	} {
		bucket, dataset := object(file, index)
		want(name, bucket, dataset)
	}
	flipped := slices.Clone(index)
	flipped[20]++
	for name, index := range map[string][]byte{
		"no index": nil, "too few series": profileidstest.Index(1), "a damaged series": flipped, "a truncated index": index[:len(index)-1],
	} {
		bucket, dataset := object(good, index)
		want(name, bucket, dataset)
	}
	for name, spoil := range map[string]func(*metastorev1.Dataset){
		"an index":     func(d *metastorev1.Dataset) { d.Format, d.TableOfContents = 1, d.TableOfContents[:1] },
		"two sections": func(d *metastorev1.Dataset) { d.TableOfContents = d.TableOfContents[:2] },
		"backwards":    func(d *metastorev1.Dataset) { d.TableOfContents[0] = 1 << 40 },
		"beyond":       func(d *metastorev1.Dataset) { d.TableOfContents = []uint64{1 << 40, 1<<40 + 100, 1<<40 + 200} },
		"negative":     func(d *metastorev1.Dataset) { d.TableOfContents[1], d.TableOfContents[2] = 1<<63, 1<<63 },
	} {
		bucket, dataset := object(good, index)
		spoil(dataset)
		want(name, bucket, dataset)
	}
}

// Objects are untrusted input. For any content, read must return either rows or ErrUnreadable.
func FuzzRead(f *testing.F) {
	f.Add(library(f), profileidstest.Index(series...))
	file, index := written(counted(3)...)
	f.Add(file, index)
	f.Fuzz(func(t *testing.T, file, index []byte) {
		bucket, dataset := object(file, index)
		rows, err := read(t.Context(), bucket, "x", dataset)
		if err != nil && !errors.Is(err, profileids.ErrUnreadable) || 16*len(rows) > len(file) {
			t.Errorf("%d rows, %v", len(rows), err)
		}
	})
}

// read returns the rows of a dataset in an object.
func read(ctx context.Context, bucket profileids.Ranger, name string, dataset *metastorev1.Dataset) (rows []profileids.Row, err error) {
	if err := profileids.Each(ctx, bucket, name, dataset, false, func(row profileids.Row) { rows = append(rows, row) }); err != nil {
		return nil, err
	}
	return rows, nil
}
