package kv

import (
	"bytes"
	"flag"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skerrydb/skerry/storage/compactions"
)

var agedFlushes = flag.Int("aged.flushes", 2000, "flushes before BenchmarkOpenAged opens the store")

func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	must(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// BenchmarkOpenAged opens a store that was flushed many times since its last start. The files are in memory.
// A read-only open leaves the manifest as it is, so each round does the same work.
func BenchmarkOpenAged(b *testing.B) {
	for _, limit := range []int64{128 << 20, compactions.ManifestBytes} {
		b.Run(fmt.Sprintf("limit=%dKiB", limit>>10), func(b *testing.B) {
			options := EngineOptions{FS: vfs.NewMem(), MemTableBytes: minMemTableBytes, CacheBytes: 8 << 20, manifestBytes: limit}
			e, err := OpenEngine("store", options)
			must(b, err)
			db := namespaceDB(b, e, 1)
			key := bytes.Repeat([]byte{'k'}, 64)
			for range *agedFlushes {
				flushKey(b, e, db, key)
			}
			must(b, e.Close())
			_, size := manifestOf(b, options.FS)
			options.ReadOnly = true
			before := cpuTime(b)
			for b.Loop() {
				e, err := OpenEngine("store", options)
				must(b, err)
				must(b, e.Close())
			}
			b.ReportMetric((cpuTime(b)-before).Seconds()*1000/float64(b.N), "cpu-ms/op")
			b.ReportMetric(float64(size), "manifest-bytes")
		})
	}
}
