package raft

import (
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"
)

// Dragonboat's warnings are demoted to debug level if they need no operator's attention. The others stay warnings.
func TestRaftLogLevels(t *testing.T) {
	for _, test := range []struct {
		pkg, format string
		want        zapcore.Level
	}{
		{"raft", "%s became candidate", zapcore.DebugLevel},
		{"config", "mutual TLS disabled", zapcore.DebugLevel},
		{"dragonboat", "StaleRead called when linearizable read is available", zapcore.DebugLevel},
		{"dragonboat", "%s had %d LocalTick msgs in one batch", zapcore.DebugLevel},
		{"rsm", "%s rej out-of-order ConfChange ccid %d (%d), type %s", zapcore.DebugLevel},
		{"rsm", "%s rejected something", zapcore.WarnLevel},
		{"dragonboat", "%s is out of something", zapcore.WarnLevel},
		{"transport", "%s became unreachable, affected %d nodes", zapcore.WarnLevel},
	} {
		core, logs := observer.New(zapcore.DebugLevel)
		before := raftLogSink.Swap(zap.New(core))
		raftLogger(test.pkg).Warningf(test.format, "x", 2)
		raftLogSink.Store(before)
		entries := logs.FilterField(zap.String("package", test.pkg)).All()
		if len(entries) != 1 || entries[0].Level != test.want {
			t.Errorf("%s: %q: %v", test.pkg, test.format, entries)
		}
	}
}
