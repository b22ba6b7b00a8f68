package boltrows

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/skerrydb/skerry/storage/kv/rowstore"
)

// Options configures a Store. The zero value is valid.
type Options struct {
	// MapBytes is the address space reserved for each file. A file that outgrows it is remapped, which blocks the writer until all
	// views are closed. The default is 32 GiB.
	MapBytes int
	// ReplaceBytes is how many bytes of rows Replace writes per transaction. The default is 16 MiB.
	ReplaceBytes int
}

const (
	suffix         = ".bolt"
	suffixNew      = ".new"
	replaceBytes   = 16 << 20
	mapBytes       = 32 << 30
	lockTimeout    = time.Second
	replaceFill    = 0.95 // fill pages almost fully: the rows arrive sorted and do not change soon
	fileMode       = 0o600
	directoryMode  = 0o755
	namespaceDigit = 16
)

var rowsName = []byte("rows")

// Store is a directory of bbolt files. It follows the concurrency rules of rowstore.Store.
type Store struct {
	dir     string
	options Options

	mu    sync.Mutex
	files map[uint64]*file
}

// file is the bbolt file of one namespace. It is created on first use.
type file struct {
	db *bolt.DB
	// users counts the open views and writers. Once the file has been replaced, its last user closes it.
	users    int
	replaced bool
}

var _ rowstore.Store = (*Store)(nil)

// Open opens the store in dir, and creates the directory if it is missing.
func Open(dir string, options Options) (*Store, error) {
	options.MapBytes = cmp.Or(options.MapBytes, mapBytes)
	options.ReplaceBytes = cmp.Or(options.ReplaceBytes, replaceBytes)
	if err := os.MkdirAll(dir, directoryMode); err != nil {
		return nil, err
	}
	s := &Store{dir: dir, options: options, files: map[uint64]*file{}}
	ids, err := s.listed()
	if err != nil {
		return nil, err
	}
	for _, id := range ids {
		if _, err := s.open(id); err != nil {
			return nil, errors.Join(err, s.Close())
		}
	}
	return s, nil
}

func (s *Store) path(id uint64) string {
	return filepath.Join(s.dir, fmt.Sprintf("%0*x%s", namespaceDigit, id, suffix))
}

// listed returns the IDs of the namespaces that have a file.
func (s *Store) listed() ([]uint64, error) {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return nil, err
	}
	var ids []uint64
	for _, entry := range entries {
		if hex, ok := strings.CutSuffix(entry.Name(), suffix); ok {
			if id, err := strconv.ParseUint(hex, 16, 64); err == nil {
				ids = append(ids, id)
			}
		}
	}
	slices.Sort(ids)
	return ids, nil
}

// boltOptions returns the options of a metastore that relies on its Raft log for durability. See bench/DESIGN.md.
func (s *Store) boltOptions() *bolt.Options {
	return &bolt.Options{
		Timeout: lockTimeout, NoSync: true, NoGrowSync: true, NoFreelistSync: true, FreelistType: bolt.FreelistMapType, InitialMmapSize: s.options.MapBytes,
	}
}

// open opens or creates a namespace's file. The caller must hold s.mu, unless the store is not shared yet.
func (s *Store) open(id uint64) (*file, error) {
	db, err := s.openAt(s.path(id))
	if err != nil {
		return nil, err
	}
	f := &file{db: db}
	s.files[id] = f
	return f, nil
}

func (s *Store) openAt(path string) (*bolt.DB, error) {
	db, err := bolt.Open(path, fileMode, s.boltOptions())
	if err != nil {
		return nil, fmt.Errorf("boltrows: open %s: %w", path, err)
	}
	err = db.Update(func(tx *bolt.Tx) error {
		if tx.Bucket(rowsName) != nil {
			return errNothing
		}
		_, err := tx.CreateBucket(rowsName)
		return err
	})
	if err != nil && !errors.Is(err, errNothing) {
		return nil, errors.Join(fmt.Errorf("boltrows: prepare %s: %w", path, err), db.Close())
	}
	return db, nil
}

// errNothing rolls back a transaction that has nothing to write.
var errNothing = errors.New("nothing to do")

// use returns a namespace's file and keeps it open until the caller releases it.
func (s *Store) use(id uint64) (*file, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.files[id]
	if f == nil {
		var err error
		if f, err = s.open(id); err != nil {
			return nil, err
		}
	}
	f.users++
	return f, nil
}

func (s *Store) releaseFile(f *file) error {
	s.mu.Lock()
	f.users--
	last := f.users == 0 && f.replaced
	s.mu.Unlock()
	if last {
		return f.db.Close()
	}
	return nil
}

// Namespaces lists the namespaces whose file has rows.
func (s *Store) Namespaces() ([]uint64, error) {
	s.mu.Lock()
	ids := slices.Sorted(maps.Keys(s.files))
	s.mu.Unlock()
	var found []uint64
	for _, id := range ids {
		v, err := s.view(id)
		if err != nil {
			return nil, err
		}
		if first, _ := v.bucket.Cursor().First(); first != nil {
			found = append(found, id)
		}
		if err := v.Close(); err != nil {
			return nil, err
		}
	}
	return found, nil
}

// Drop deletes all rows in the namespace's file.
func (s *Store) Drop(n rowstore.Namespace) error {
	f, err := s.use(n.ID)
	if err != nil {
		return err
	}
	err = f.db.Update(func(tx *bolt.Tx) error {
		if err := tx.DeleteBucket(rowsName); err != nil {
			return err
		}
		_, err := tx.CreateBucket(rowsName)
		return err
	})
	return errors.Join(err, s.releaseFile(f))
}

// Sync syncs all files.
func (s *Store) Sync() error {
	s.mu.Lock()
	var all []*file
	for _, f := range s.files {
		f.users++
		all = append(all, f)
	}
	s.mu.Unlock()
	var faults []error
	for _, f := range all {
		faults = append(faults, f.db.Sync(), s.releaseFile(f))
	}
	return errors.Join(faults...)
}

// Size returns the size of the namespace's file.
func (s *Store) Size(n rowstore.Namespace) (uint64, error) {
	info, err := os.Stat(s.path(n.ID))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return uint64(info.Size()), nil
}

// Close closes all files without syncing them.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var faults []error
	for _, f := range s.files {
		faults = append(faults, f.db.Close())
	}
	clear(s.files)
	return errors.Join(faults...)
}
