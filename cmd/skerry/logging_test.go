package main

import (
	"errors"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest"
)

// TestReadableLog checks that errors are simplified in every log format, and that sizes get units only in the console format.
func TestReadableLog(t *testing.T) {
	fault := errors.New(`node b: rpc error: code = Unavailable desc = connection error: ` +
		`desc = "transport: Error while dialing: dial tcp 127.0.0.5:97: connect: connection refused"`)
	for _, people := range []bool{false, true} {
		var out zaptest.Buffer
		core := zapcore.NewCore(zapcore.NewJSONEncoder(zapcore.EncoderConfig{MessageKey: "m"}), &out, zap.InfoLevel)
		log := zap.New(readableCore{core, people}).With(zap.Uint64("free_bytes", 3<<20))
		log.Debug("not shown")
		log.Info("one", zap.Error(fault), zap.NamedError("none", nil), zap.Int64("bytes_returned", 2<<10), zap.Int("blocks", 2048))
		want := `{"m":"one","free_bytes":3145728,"error":"node b: 127.0.0.5:97: connection refused","bytes_returned":2048,"blocks":2048}`
		if people {
			want = `{"m":"one","free_bytes":"3.0 MiB","error":"node b: 127.0.0.5:97: connection refused","bytes_returned":"2.0 KiB","blocks":2048}`
		}
		if got := strings.TrimSpace(out.String()); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}
