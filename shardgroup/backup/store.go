// Package backup copies the index of a running cluster into a folder or a bucket, and fills new groups from that copy. It uses only
// the node API, so commands and scheduled backups share the same code. See DESIGN.md.
package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skerrydb/skerry/internal/once"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// format is the version of the format of manifests and tables.
	format   = 1
	idLayout = "20060102T150405.000Z"
	// objectMax limits the size of a manifest, and of a table both before and after compression.
	objectMax = 256 << 20
)

// errDamaged is wrapped by errors that report a missing or modified part of a backup.
var errDamaged = errors.New("the backup is corrupt")

// Store is a folder or bucket that holds the backups of any number of clusters:
//
//	CLUSTER/backups/ID     a manifest; written last
//	CLUSTER/tables/SHA256  shared by the cluster's backups
//	CLUSTER/recent         the ids of the latest backups
//	CLUSTER/locks/NAME     held while backups are written or removed
//	CLUSTER/holder         the NAME of the latest lock
type Store struct {
	Bucket objects.Bucket
	// Place is the folder or bucket as the user named it.
	Place string
}

// Backup is one backup in a Store.
type Backup struct {
	*nodev1.Manifest
	Store Store
}

// Cluster returns the id of the cluster that was backed up.
func (b Backup) Cluster() string { return b.GetMap().GetCluster().GetClusterId() }

// Name returns LOCATION/ID, by which users refer to the backup.
func (b Backup) Name() string { return strings.TrimSuffix(b.Store.Place, "/") + "/" + b.GetId() }

// Tables returns all tables of the backup, including those with the sequence numbers of transfers.
func (b Backup) Tables() (all []*nodev1.Table) {
	for _, part := range b.GetParts() {
		all = append(append(all, part.GetMarks()...), part.GetTables()...)
	}
	return all
}

// Sum returns the total number of blocks and bytes in the tables.
func Sum(tables []*nodev1.Table) (blocks, bytes uint64) {
	for _, t := range tables {
		blocks, bytes = blocks+t.GetBlocks(), bytes+t.GetBytes()
	}
	return blocks, bytes
}

// SplitName divides a backup's name into place and id. The id is empty if the name is only a place.
func SplitName(name string) (place, id string) {
	place, id = path.Split(strings.TrimSuffix(name, "/"))
	if place != "" && isID(id) {
		return cmp.Or(strings.TrimSuffix(place, "/"), "/"), id
	}
	return name, ""
}

func isID(text string) bool {
	_, err := time.Parse(idLayout, text)
	return err == nil
}

// Entry names a manifest.
type Entry struct{ Cluster, ID string }

func (e Entry) name() string { return e.Cluster + "/backups/" + e.ID }

func tablesOf(cluster string) string { return cluster + "/tables/" }

// below lists the entries directly below a prefix, keyed by the last element of their names.
func (s Store) below(ctx context.Context, prefix string) (map[string]objects.Entry, error) {
	found := map[string]objects.Entry{}
	for entry, err := range s.Bucket.List(ctx, objects.ListOptions{Prefix: prefix, Delimited: true}) {
		if err != nil {
			return nil, fmt.Errorf("list %s: %w", s.Place, err)
		}
		found[path.Base(entry.Name)] = entry
	}
	return found, nil
}

// firstLine is the first line of a manifest: the format version and the SHA-256 of the JSON that follows.
const firstLine = "skerry-backup %d %x"

// Open reads a manifest.
func (s Store) Open(ctx context.Context, e Entry) (Backup, error) {
	b := Backup{&nodev1.Manifest{}, s}
	content, err := s.Bucket.Get(ctx, e.name(), objectMax)
	if err != nil {
		return b, fmt.Errorf("read backup %s: %w", e.ID, err)
	}
	line, rest, _ := bytes.Cut(content, []byte("\n"))
	written, sum := 0, sha256.Sum256(rest)
	var said []byte
	switch _, err := fmt.Sscanf(string(line), firstLine, &written, &said); {
	case written > format:
		return b, fmt.Errorf("backup %s has format %d, this release reads up to %d: use the release that wrote it, or a newer one", e.ID, written, format)
	case err != nil || !bytes.Equal(said, sum[:]) || protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(rest, b.Manifest) != nil:
		return b, fmt.Errorf("%w: %s is truncated, modified, or not a manifest: use another backup", errDamaged, e.name())
	case b.GetId() != e.ID || b.Cluster() != e.Cluster:
		return b, fmt.Errorf("%w: %s contains the manifest of %s: when you copy backups, copy the cluster's whole directory",
			errDamaged, e.name(), Entry{b.Cluster(), b.GetId()}.name())
	}
	return b, nil
}

// publish writes the manifest, and reads it back.
func (b Backup) publish(ctx context.Context) error {
	content, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(b.Manifest)
	if err != nil {
		return err
	}
	e := Entry{b.Cluster(), b.GetId()}
	if err := b.Store.announce(ctx, e); err != nil {
		return err
	}
	if err := b.Store.Bucket.Put(ctx, e.name(), fmt.Appendf(nil, firstLine+"\n%s", format, sha256.Sum256(content), content)); err != nil {
		return err
	}
	if _, err = b.Store.Open(ctx, e); errors.Is(err, errDamaged) {
		return errors.Join(err, b.Store.Bucket.Delete(ctx, e.name()))
	}
	return err
}

var decompressors = sync.Pool{New: func() any {
	decoder, _ := zstd.NewReader(nil, zstd.WithDecoderMaxMemory(objectMax), zstd.WithDecoderConcurrency(1)) // the options are valid
	return decoder
}}

// read returns a table's encoded content, after decompressing it and verifying its checksum.
func (b Backup) read(ctx context.Context, t *nodev1.Table) ([]byte, error) {
	name := tablesOf(b.Cluster()) + t.GetName()
	content, err := b.Store.Bucket.Get(ctx, name, objectMax)
	switch {
	case errors.Is(err, objects.ErrNotFound):
		return nil, fmt.Errorf("%w: %s is missing", errDamaged, name)
	case err != nil:
		return nil, err
	}
	decoder := decompressors.Get().(*zstd.Decoder)
	defer decompressors.Put(decoder)
	encoded, err := decoder.DecodeAll(content, nil)
	if err != nil || fmt.Sprintf("%x", sha256.Sum256(encoded)) != t.GetName() {
		return nil, fmt.Errorf("%w: %s is truncated or modified", errDamaged, name)
	}
	return encoded, nil
}

// tablesAtOnce bounds the tables that are read or written at a time.
const tablesAtOnce = 8

// each calls the given function with the items of each table, in order. It prefetches the following tables.
func (b Backup) each(ctx context.Context, tables []*nodev1.Table, take func(*nodev1.Table, []*raftlogv1.Saved) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var ahead []func() (*raftlogv1.SavedTable, error)
	for i, t := range tables {
		for _, next := range tables[i+len(ahead) : min(i+tablesAtOnce, len(tables))] {
			read := once.Values(func() (*raftlogv1.SavedTable, error) {
				encoded, err := b.read(ctx, next)
				content := &raftlogv1.SavedTable{}
				return content, cmp.Or(err, content.UnmarshalVT(encoded))
			})
			go read()
			ahead = append(ahead, read)
		}
		content, err := ahead[0]()
		ahead = ahead[1:]
		if err == nil {
			err = take(t, content.GetItems())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Progress receives the current activity, the number of blocks done, and the approximate total. It is never called concurrently.
type Progress = func(what string, blocks, of uint64)

// Verify reads every table of the backup and checks its checksum.
func (b Backup) Verify(ctx context.Context, progress Progress) error {
	all, _ := Sum(b.Tables())
	read := uint64(0)
	return b.each(ctx, b.Tables(), func(t *nodev1.Table, _ []*raftlogv1.Saved) error {
		read += t.GetBlocks()
		progress("verifying", read, all)
		return nil
	})
}

// IDAt returns the id of a backup that was made at the given time.
func IDAt(made time.Time) string { return made.UTC().Format(idLayout) }
