// Package sampled limits how often a logger repeats a message.
package sampled

import (
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// Log returns a logger that writes at most the given number of lines for each message and level in each period.
func Log(log *zap.Logger, lines int, period time.Duration) *zap.Logger {
	return log.WithOptions(zap.WrapCore(func(core zapcore.Core) zapcore.Core {
		return zapcore.NewSamplerWithOptions(core, period, lines, 0)
	}))
}
