package shardgroup_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap/zaptest"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
	"github.com/skerrydb/skerry/storage/objects"
)

// BenchmarkDeadLetters measures the recovery of a backlog of dead letters from a local folder. That includes reading them,
// adding them with a synced log, and deleting them.
func BenchmarkDeadLetters(b *testing.B) {
	clock, registry := newClock(blockTime.Add(time.Minute)), prometheus.NewRegistry()
	node, err := openReady(b.Context(), shardgroup.Options{
		DataDir: b.TempDir(), RaftAddress: freeAddress(b), Found: true, Groups: 4, StreamGroups: 4, Now: clock.now,
	}, zaptest.NewLogger(b), registry)
	if err != nil {
		b.Fatal(err)
	}
	defer node.Close()
	retried(b, func() (*nodev1.OperateResponse, error) {
		return node.Service().Operate(b.Context(),
			&nodev1.OperateRequest{RequestId: make([]byte, 16), Action: &nodev1.OperateRequest_TakeOver{TakeOver: &raftlogv1.TakeOver{}}})
	})
	folder, err := objects.OpenFolder(b.TempDir())
	if err != nil {
		b.Fatal(err)
	}
	for serial := range b.N {
		block := testBlock(serial, "", uint32(1+serial%16), 0, "anna", "bert", "carl", "dora")
		content, err := block.MarshalVT()
		file := filepath.Join(folder.Path(), filepath.FromSlash(letterName(block)))
		if err := errors.Join(err, os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, content, 0o644)); err != nil {
			b.Fatal(err)
		}
	}
	b.ResetTimer()
	if err := node.RecoverDeadLetters(folder, time.Second); err != nil {
		b.Fatal(err)
	}
	wait.For(b, "recovery", func() bool {
		families, err := registry.Gather()
		if err != nil {
			b.Fatal(err)
		}
		for _, family := range families {
			if family.GetName() == "pyroscope_metastore_dlq_recovery_attempts_total" {
				for _, m := range family.GetMetric() {
					if m.GetLabel()[0].GetValue() == "success" {
						return int(m.GetCounter().GetValue()) >= b.N
					}
				}
			}
		}
		return false
	})
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "letters/s")
}
