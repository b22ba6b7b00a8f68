package raft

import (
	"strings"
	"sync"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/logger"
	"go.uber.org/zap"
)

// Dragonboat has one logger factory per process, whose destination can be changed at any time. Messages below the warning level
// are hidden by default, because they are meant for developers and not for operators.
var (
	installRaftLog sync.Once
	raftLogSink    atomic.Pointer[zap.Logger]
)

func LogTo(log *zap.Logger) {
	raftLogSink.Store(log.Named("raft").WithOptions(zap.AddCallerSkip(1)))
	installRaftLog.Do(func() {
		logger.SetLoggerFactory(func(pkg string) logger.ILogger { return raftLogger(pkg) })
	})
}

// raftLogger is the logger of one dragonboat package, and holds that package's name.
type raftLogger string

func (l raftLogger) sugar() *zap.SugaredLogger {
	return raftLogSink.Load().Sugar().With("package", string(l))
}

func (raftLogger) SetLevel(logger.LogLevel) {}

func (l raftLogger) Debugf(string, ...any) {}

func (l raftLogger) Infof(format string, args ...any) { l.sugar().Debugf(format, args...) }

// Warningf logs a warning, but demotes those that need no operator's attention to debug level:
//   - the steps of a normal election ("raft")
//   - outdated membership changes, which are replayed at each start ("rsm")
//   - the reminder at each start that traffic is not encrypted ("config")
//   - the use of stale reads, which is intended
//   - two ticks arriving together, which means a stall of half an election timeout; the disk watchdog reports such stalls better
func (l raftLogger) Warningf(format string, args ...any) {
	if l == "config" || l == "raft" || strings.Contains(format, "rej out-of-order ConfChange") || strings.HasPrefix(format, "StaleRead called") ||
		strings.Contains(format, "LocalTick msgs in one batch") {
		l.sugar().Debugf(format, args...)
		return
	}
	l.sugar().Warnf(format, args...)
}

func (l raftLogger) Errorf(format string, args ...any) { l.sugar().Errorf(format, args...) }

func (l raftLogger) Panicf(format string, args ...any) { l.sugar().Panicf(format, args...) }
