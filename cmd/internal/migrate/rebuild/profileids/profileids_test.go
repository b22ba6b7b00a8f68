package profileids_test

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/migrate/rebuild/profileids"
	"github.com/skerrydb/skerry/cmd/internal/migrate/rebuild/profileids/profileidstest"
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
	offset = min(offset, size)
	return m.content[offset:min(size, offset+length)], size, nil
}

// object places a section at a non-zero offset, like a dataset in the middle of an object.
func object(section []byte) (*memory, *metastorev1.Dataset) {
	content := append([]byte("before"), section...)
	end := uint64(len(content))
	return &memory{content: append(content, "behind"...)}, &metastorev1.Dataset{TableOfContents: []uint64{6, end, end + 3}, Size: end}
}

func counted(n int) []profileids.ID {
	ids := make([]profileids.ID, n)
	for i := range ids {
		for k := range ids[i] {
			ids[i][k] = byte(i >> (8 * (k % 3)))
		}
	}
	return ids
}

// The test file was written by the Parquet library that Pyroscope uses. Like real files, it has other columns (some nested),
// several row groups, and several pages per group.
func TestRead(t *testing.T) {
	written, err := os.ReadFile("testdata/rows.parquet")
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		section []byte
		want    []profileids.ID
	}{
		"a library's": {written, counted(14)},
		"none":        {profileidstest.Section(), nil},
		"a few":       {profileidstest.Section(counted(3)...), counted(3)},
		"many":        {profileidstest.Section(counted(50_000)...), counted(50_000)},
	} {
		bucket, dataset := object(c.section)
		got, err := profileids.Read(t.Context(), bucket, "x", dataset)
		if err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%s: %d ids, %v, want %d", name, len(got), err, len(c.want))
		}
		if bucket.reads > 2 {
			t.Errorf("%s: it took %d reads", name, bucket.reads)
		}
	}
}

// Every kind of unsupported or corrupt section returns ErrUnreadable.
func TestUnreadable(t *testing.T) {
	good := profileidstest.Section(counted(3)...)
	for name, section := range map[string][]byte{
		"empty": nil, "short": []byte("PAR1"), "no magic": append(slices.Clone(good), 0), "text": []byte("a text that is no Parquet file at all"),
		"a long footer": []byte("PAR1\xff\xff\xff\xffPAR1"), "no footer": []byte("PAR1\x00\x00\x00\x00PAR1"),
	} {
		bucket, dataset := object(section)
		if ids, err := profileids.Read(t.Context(), bucket, "x", dataset); !errors.Is(err, profileids.ErrUnreadable) {
			t.Errorf("%s: %d ids, %v", name, len(ids), err)
		}
	}
	bucket, dataset := object(good)
	for name, spoil := range map[string]func(*metastorev1.Dataset){
		"an index":     func(d *metastorev1.Dataset) { d.Format, d.TableOfContents = 1, d.TableOfContents[:1] },
		"two sections": func(d *metastorev1.Dataset) { d.TableOfContents = d.TableOfContents[:2] },
		"backwards":    func(d *metastorev1.Dataset) { d.TableOfContents[0] = 1 << 40 },
		"beyond":       func(d *metastorev1.Dataset) { d.TableOfContents[0], d.TableOfContents[1] = 1<<40, 1<<40+100 },
		"negative":     func(d *metastorev1.Dataset) { d.TableOfContents[1] = 1 << 63 },
	} {
		bad := &metastorev1.Dataset{TableOfContents: slices.Clone(dataset.TableOfContents), Size: dataset.Size}
		spoil(bad)
		if ids, err := profileids.Read(t.Context(), bucket, "x", bad); !errors.Is(err, profileids.ErrUnreadable) {
			t.Errorf("%s: %d ids, %v", name, len(ids), err)
		}
	}
}

// Objects are untrusted input. For any content, Read must return either ids or ErrUnreadable.
func FuzzRead(f *testing.F) {
	written, err := os.ReadFile("testdata/rows.parquet")
	if err != nil {
		f.Fatal(err)
	}
	f.Add(written)
	f.Add(profileidstest.Section(counted(3)...))
	f.Fuzz(func(t *testing.T, section []byte) {
		bucket, dataset := object(section)
		ids, err := profileids.Read(t.Context(), bucket, "x", dataset)
		if err != nil && !errors.Is(err, profileids.ErrUnreadable) || 16*len(ids) > len(section) {
			t.Errorf("%d ids, %v", len(ids), err)
		}
	})
}
