package paced

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

type silent struct{}

func (silent) Infof(string, ...any)              {}
func (silent) Errorf(string, ...any)             {}
func (silent) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A store must reopen after a power loss during startup, whichever of its new directory entries reached the disk.
func TestPowerFailsDuringAStart(t *testing.T) {
	disk := vfs.NewCrashableMem()
	db, err := pebble.Open("db", &pebble.Options{FS: New(disk, &Pace{}), Logger: silent{}})
	must(t, err)
	must(t, errors.Join(db.Set([]byte("key"), []byte("value"), pebble.Sync), db.Close()))

	var mu sync.Mutex
	var crashed []*vfs.MemFS
	afterMarker, random := false, rand.New(rand.NewPCG(1, 2))
	watched := errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		for i := 0; afterMarker && i < 40; i++ {
			crashed = append(crashed, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: random}))
		}
		afterMarker = op.Kind == errorfs.OpCreate && strings.Contains(op.Path, "marker.")
		return nil
	}))
	db, err = pebble.Open("db", &pebble.Options{FS: New(watched, &Pace{}), Logger: silent{}})
	must(t, err)
	must(t, db.Close())
	if len(crashed) == 0 {
		t.Fatal("the start wrote no marker")
	}
	for _, fs := range crashed {
		db, err := pebble.Open("db", &pebble.Options{FS: fs, Logger: silent{}})
		must(t, err)
		_, held, err := db.Get([]byte("key"))
		must(t, err)
		must(t, errors.Join(held.Close(), db.Close()))
	}
}

// A checksum error during a compaction must not terminate the process. Check reports the corrupt file as long as it exists.
func TestCompactionMeetsDamage(t *testing.T) {
	disk, damage := vfs.NewMem(), &Damage{}
	options := func() *pebble.Options {
		return &pebble.Options{FS: disk, Logger: silent{}, DisableAutomaticCompactions: true, DisableTableStats: true, EventListener: &pebble.EventListener{
			DataCorruption: damage.Found, CompactionEnd: damage.CompactionEnded,
		}}
	}
	db, err := pebble.Open("db", options())
	must(t, err)
	for range 2 {
		must(t, errors.Join(db.Set([]byte("key"), []byte("value"), pebble.NoSync), db.Flush()))
	}
	levels, err := db.SSTables()
	must(t, errors.Join(err, db.Close()))
	path := fmt.Sprintf("db/%s.sst", levels[0][0].BackingSSTNum)
	file, err := disk.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	must(t, err)
	content, err := io.ReadAll(file)
	must(t, err)
	_, err = file.WriteAt([]byte{content[3] ^ 1}, 3)
	must(t, errors.Join(err, file.Close()))

	db, err = pebble.Open("db", options())
	must(t, err)
	if err := db.Compact(context.Background(), []byte("a"), []byte("z"), false); !IsDamage(fmt.Errorf("%w: %w", io.EOF, err)) {
		t.Errorf("the compaction ended with %v", err)
	}
	must(t, db.Close())
	for stall, want := range map[string]bool{"": false, "memtable count limit reached": false, "L0 file count limit exceeded": true} {
		damage.Stalled(stall)
		if blocksWrites, err := damage.Check(disk); err == nil || !strings.Contains(err.Error(), path) || blocksWrites != want {
			t.Errorf("stalled by %q: %t, %v", stall, blocksWrites, err)
		}
	}
	must(t, disk.Remove(path))
	if blocksWrites, err := damage.Check(disk); blocksWrites || err != nil {
		t.Errorf("without the file: %t, %v", blocksWrites, err)
	}
}

// Compactions that keep failing do not slow down flushes. Flushes that fail do.
func TestOnlyFailingFlushesAreDelayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pace := &Pace{}
		db, err := pebble.Open("db", &pebble.Options{FS: New(vfs.NewMem(), pace), Logger: silent{}})
		must(t, err)
		for range 20 {
			pace.Failed()
		}
		for fails, want := range map[bool]time.Duration{false: 0, true: DelayMax} {
			pace.SetFlushFails(fails)
			began := time.Now()
			must(t, errors.Join(db.Set([]byte("key"), nil, pebble.NoSync), db.Flush()))
			if took := time.Since(began); took != want {
				t.Errorf("after a flush that failed (%t), the next took %v", fails, took)
			}
		}
		must(t, db.Close())
	})
}
