package main

import (
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"google.golang.org/grpc/grpclog"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/server/logqueue"
	"github.com/skerrydb/skerry/internal/netfault"
)

// serverLog is where a server's log goes.
var serverLog io.Writer = os.Stderr

// newLogger creates a logger that writes to standard error. Standard output is reserved for the results of commands.
func newLogger(settings config.Server) (*zap.Logger, error) {
	level, err := zapcore.ParseLevel(settings.LogLevel)
	if err != nil {
		return nil, fmt.Errorf("log.level: %w", err)
	}
	options := zap.NewProductionEncoderConfig()
	options.EncodeTime = zapcore.ISO8601TimeEncoder
	options.EncodeDuration = func(d time.Duration, out zapcore.PrimitiveArrayEncoder) {
		out.AppendString(output.Roughly(d).String())
	}
	console := settings.LogFormat == "console"
	encoder := zapcore.NewJSONEncoder(options)
	if console {
		encoder = zapcore.NewConsoleEncoder(options)
	}
	out := zapcore.AddSync(serverLog)
	return zap.New(readableCore{zapcore.NewCore(encoder, out, level), console}, zap.ErrorOutput(out)), nil
}

// queueOutput makes all output of a server go through queues, so that a reader that hangs or has gone stops nothing. The returned
// function gives the readers a moment to take the rest.
func queueOutput(std *cli.Streams) (flush func()) {
	stdout, stderr := &logqueue.Writer{Out: std.Out}, &logqueue.Writer{Out: std.Err}
	std.Out = stdout
	std.Err = stderr
	serverLog = stderr
	signal.Ignore(syscall.SIGPIPE)
	log.SetOutput(stderr)
	if _, debugs := std.Env("GRPC_GO_LOG_SEVERITY_LEVEL"); !debugs {
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, stderr))
	}
	return func() { _ = errors.Join(stderr.Sync(), stdout.Sync()) }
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
