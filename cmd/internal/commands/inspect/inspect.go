// Package inspect has the commands that examine the store of a stopped node.
package inspect

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"path/filepath"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

const inspectDetail = `Reads a stopped node's store and changes nothing. Group 1 is the directory group, and group 0
holds the node's local state. Bucket paths and keys are written as text, or as 0x followed by
hexadecimal digits. Slashes separate the parts of a path.
`

// Commands returns the inspect commands.
func Commands() []cli.Command {
	return []cli.Command{
		{Name: "inspect tree", Summary: "show the buckets of a stopped node's store with their sizes", Detail: inspectDetail, Setup: setUpInspectTree},
		{Name: "inspect scan", Summary: "show the rows of a bucket of a stopped node's store", Detail: inspectDetail, Setup: setUpInspectScan},
		{Name: "inspect get", Args: "KEY", Summary: "show one row of a stopped node's store", Detail: inspectDetail, Setup: setUpInspectGet},
		{Name: "inspect hash", Summary: "show a checksum of each group in a stopped node's store, for comparing replicas", Detail: inspectDetail,
			Setup: setUpInspectHash},
		{Name: "inspect check", Summary: "verify the store and the Raft log of a stopped node", Detail: inspectDetail, Setup: setUpInspectCheck},
	}
}

// store is the read-only store of a data directory.
type store struct {
	dataDir string
	group   uint64
	bucket  string
}

func storeFlags(set *flag.FlagSet) *store {
	s := &store{}
	set.StringVar(&s.dataDir, "data-dir", "./data", "`DIR` data directory of a node that is stopped")
	return s
}

func (s *store) bucketFlags(set *flag.FlagSet) {
	set.Uint64Var(&s.group, "group", 1, "`N` the group to inspect")
	set.StringVar(&s.bucket, "bucket", "", "`PATH` of the bucket, as inspect tree shows it")
}

// open opens the store read-only, calls fn, and closes the store. It also works on a read-only file system, such as a disk
// snapshot.
func (s *store) open(std cli.Streams, fn func(*kv.Engine) error) error {
	engine, err := kv.OpenEngine(filepath.Join(s.dataDir, "store"), kv.EngineOptions{ReadOnly: true})
	if errors.Is(err, kv.ErrInUse) {
		return fmt.Errorf("a running node uses the data directory %s: stop the node first, or inspect a copy of the directory (%w)", s.dataDir, err)
	}
	if err != nil {
		return err
	}
	if why := engine.Unlocked(); why != nil {
		fmt.Fprintf(std.Err, "note: the store could not be locked, so do not start a node on this store while the command runs (%v)\n", why)
	}
	read := func() (err error) {
		defer kv.Unreadable(&err)
		return fn(engine)
	}
	return errors.Join(read(), engine.Close())
}

// view reads the bucket that the flags name. It passes the bucket's path and the given key in their stored form.
func (s *store) view(std cli.Streams, keyText string, fn func(bucket *kv.Bucket, path [][]byte, key []byte) error) error {
	path, pathErr := parsePath(s.bucket)
	key, keyErr := flags.ParseBytes(keyText)
	if err := cmp.Or(pathErr, keyErr); err != nil {
		return err
	}
	return s.open(std, func(engine *kv.Engine) error {
		db, err := engine.DB(s.group)
		if err != nil {
			return err
		}
		return db.View(func(tx *kv.Tx) error {
			bucket, err := bucketAt(tx, path)
			if err != nil {
				return err
			}
			return fn(bucket, path, key)
		})
	})
}

// bucketAt returns the bucket at a path from the root.
func bucketAt(tx *kv.Tx, path [][]byte) (*kv.Bucket, error) {
	if len(path) == 0 {
		return nil, flags.Usagef("-bucket is needed; see: skerry inspect tree")
	}
	bucket := tx.Bucket(path[0])
	for _, name := range path[1:] {
		if bucket == nil {
			break
		}
		bucket = bucket.Bucket(name)
	}
	if bucket == nil {
		return nil, fmt.Errorf("there is no bucket %s; see: skerry inspect tree", pathText(path))
	}
	return bucket, nil
}

func setUpInspectTree(set *flag.FlagSet) cli.Action {
	s := storeFlags(set)
	return cli.NoArgs(func(ctx context.Context, std cli.Streams) error {
		return s.open(std, func(engine *kv.Engine) error {
			return eachGroup(engine, func(group uint64, tx *kv.Tx) error { return writeTree(std.Out, group, tx) })
		})
	})
}

func eachGroup(engine *kv.Engine, fn func(uint64, *kv.Tx) error) error {
	groups, err := engine.Namespaces()
	if err != nil {
		return err
	}
	for _, group := range groups {
		db, err := engine.DB(group)
		if err != nil {
			return err
		}
		if err := db.View(func(tx *kv.Tx) error { return fn(group, tx) }); err != nil {
			return fmt.Errorf("group %d: %w", group, err)
		}
	}
	return nil
}

// sizes holds the totals of a bucket, including its nested buckets.
type sizes struct{ buckets, keys, bytes uint64 }

func (s *sizes) add(other sizes) {
	s.buckets += other.buckets
	s.keys += other.keys
	s.bytes += other.bytes
}

func writeTree(w io.Writer, group uint64, tx *kv.Tx) error {
	rows := output.NewGrid("BUCKET", "BUCKETS", "KEYS", "SIZE", "MEANING")
	var total sizes
	err := tx.ForEach(func(name []byte, bucket *kv.Bucket) error {
		below, err := treeRows(rows, [][]byte{name}, bucket)
		total.add(below)
		return err
	})
	if err != nil {
		return err
	}
	title := output.Textf("group %d: %d buckets, %d keys, %s\n\n", group, total.buckets, total.keys, output.Size(total.bytes))
	return output.WriteAll(w, title, rows.Write, output.Text("\n"))
}

func treeRows(rows *output.Grid, path [][]byte, bucket *kv.Bucket) (sizes, error) {
	total := sizes{buckets: 1}
	below := output.NewGrid()
	err := bucket.ForEach(func(k, v []byte) error {
		if v != nil {
			total.add(sizes{keys: 1, bytes: uint64(len(k) + len(v))})
			return nil
		}
		deeper, err := treeRows(below, append(path[:len(path):len(path)], k), bucket.Bucket(k))
		total.add(deeper)
		return err
	})
	rows.Row(pathText(path), total.buckets, total.keys, output.Size(total.bytes), statemachine.DescribeBucket(path))
	rows.Append(below)
	return total, err
}
