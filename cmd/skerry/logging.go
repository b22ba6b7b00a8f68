package main

import (
	"fmt"
	"strings"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/internal/netfault"
)

// newLogger creates a logger that writes to standard error. Standard output is reserved for the results of commands.
func newLogger(settings config.Server) (*zap.Logger, error) {
	level, err := zapcore.ParseLevel(settings.LogLevel)
	if err != nil {
		return nil, fmt.Errorf("log.level: %w", err)
	}
	options := zap.NewProductionConfig()
	options.Level = zap.NewAtomicLevelAt(level)
	options.Encoding = settings.LogFormat
	options.EncoderConfig.EncodeTime = zapcore.ISO8601TimeEncoder
	options.EncoderConfig.EncodeDuration = func(d time.Duration, out zapcore.PrimitiveArrayEncoder) {
		out.AppendString(output.Roughly(d).String())
	}
	options.DisableCaller = true
	options.DisableStacktrace = true
	return options.Build(zap.WrapCore(func(core zapcore.Core) zapcore.Core {
		return readableCore{core, settings.LogFormat == "console"}
	}))
}

// readableCore rewrites errors and byte counts in log fields to make them easier to read.
type readableCore struct {
	zapcore.Core
	sizes bool // format byte counts with units; off for JSON logs, which programs read
}

func (c readableCore) With(fields []zapcore.Field) zapcore.Core {
	return readableCore{c.Core.With(c.readable(fields)), c.sizes}
}

func (c readableCore) Check(entry zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if c.Enabled(entry.Level) {
		return checked.AddCore(entry, c)
	}
	return checked
}

func (c readableCore) Write(entry zapcore.Entry, fields []zapcore.Field) error {
	return c.Core.Write(entry, c.readable(fields))
}

func (c readableCore) readable(fields []zapcore.Field) []zapcore.Field {
	plain := make([]zapcore.Field, 0, len(fields))
	for _, field := range fields {
		switch field.Type {
		case zapcore.ErrorType:
			if err, ok := field.Interface.(error); ok {
				field.Interface = plainError{err}
			}
		case zapcore.Int64Type, zapcore.Uint64Type:
			if c.sizes && field.Integer >= 0 && (strings.HasSuffix(field.Key, "_bytes") || strings.HasPrefix(field.Key, "bytes_")) {
				field = zap.String(field.Key, output.Size(uint64(field.Integer)))
			}
		}
		plain = append(plain, field)
	}
	return plain
}

// plainError simplifies the text of a network error. It does so lazily, only if the entry is written.
type plainError struct{ error }

func (e plainError) Error() string { return netfault.Plain(e.error.Error()) }
