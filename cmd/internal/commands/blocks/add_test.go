package blocks

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

const (
	validID    = "01JGJFGR480W3GE1R70W3GE1R1"
	validBlock = `{"id":"` + validID + `"} `
)

func fromText(text string) func(string) (io.ReadCloser, error) {
	return func(string) (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(text)), nil }
}

// TestConcurrency makes every call wait until the allowed number of calls is in flight. The test hangs if the sender makes fewer
// concurrent calls, and fails if it makes more.
func TestConcurrency(t *testing.T) {
	const allowed = 4
	var running, most, all atomic.Int64
	full := make(chan struct{})
	var once sync.Once
	s := &sender{concurrency: allowed, open: fromText(strings.Repeat(validBlock, 20)), send: func(context.Context, *metastorev1.BlockMeta) error {
		now := running.Add(1)
		defer running.Add(-1)
		for {
			seen := most.Load()
			if now <= seen || most.CompareAndSwap(seen, now) {
				break
			}
		}
		if now == allowed {
			once.Do(func() { close(full) })
		}
		<-full
		all.Add(1)
		return nil
	}}
	for result := range s.start(t.Context(), []string{"a", "b"}) {
		if result.err != nil {
			t.Error(result.err)
		}
	}
	if all.Load() != 40 || most.Load() != allowed {
		t.Errorf("%d sent, %d at a time; want 40, %d", all.Load(), most.Load(), allowed)
	}
}

// endless is a reader that never reaches EOF.
type endless struct{}

func (endless) Read(p []byte) (int, error) { return copy(p, validBlock), nil }

func TestInterruptEndsAdding(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var calls atomic.Int64
	s := &sender{
		concurrency: 3,
		open:        func(string) (io.ReadCloser, error) { return io.NopCloser(endless{}), nil },
		send: func(ctx context.Context, _ *metastorev1.BlockMeta) error {
			if calls.Add(1) == 100 {
				interrupt()
			}
			if ctx.Err() != nil {
				return client.ErrInterrupted
			}
			return nil
		},
	}
	var out, problems strings.Builder
	err := addBlocks(ctx, cli.Streams{Out: &out, Err: &problems}, s, []string{"a", "b"}, client.FormatTable)
	if !errors.Is(err, client.ErrInterrupted) {
		t.Errorf("got %v, want %v", err, client.ErrInterrupted)
	}
	if !strings.HasPrefix(out.String(), "added ") || problems.Len() > 0 {
		t.Errorf("summary %q, problems %q", out.String(), problems.String())
	}
}

// An interrupt ends the command even while a read is blocked, as on a terminal.
func TestInterruptWhileReading(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	silent, typist := io.Pipe()
	defer typist.Close()
	s := &sender{
		concurrency: 2,
		open:        func(string) (io.ReadCloser, error) { interrupt(); return silent, nil },
		send:        func(context.Context, *metastorev1.BlockMeta) error { return nil },
	}
	var out, problems strings.Builder
	err := addBlocks(ctx, cli.Streams{Out: &out, Err: &problems}, s, []string{"-"}, client.FormatTable)
	if !errors.Is(err, client.ErrInterrupted) || !strings.HasPrefix(out.String(), "added 0 blocks") {
		t.Errorf("got %v, summary %q", err, out.String())
	}
}

// After the first successful add, a broken connection is reported like any other failure.
func TestLostRouterIsReported(t *testing.T) {
	var calls atomic.Int64
	s := &sender{concurrency: 1, open: fromText(strings.Repeat(validBlock, 3)), send: func(context.Context, *metastorev1.BlockMeta) error {
		if calls.Add(1) == 1 {
			return nil
		}
		return &client.Error{Addr: "h:1", Status: status.New(codes.Unavailable, "connection refused")}
	}}
	var out, problems strings.Builder
	err := addBlocks(t.Context(), cli.Streams{Out: &out, Err: &problems}, s, []string{"f"}, client.FormatTable)
	if err == nil || !strings.HasPrefix(err.Error(), "2 failures;") {
		t.Errorf("got %v", err)
	}
	const line = "f: block " + validID + ": UNAVAILABLE: connection refused\n"
	if !strings.Contains(out.String(), "added 1 block in") || strings.Count(problems.String(), line) != 2 {
		t.Errorf("summary %q, problems %q", out.String(), problems.String())
	}
}

func TestProgress(t *testing.T) {
	began := time.Unix(1000, 0)
	for _, terminal := range []bool{true, false} {
		var screen, out strings.Builder
		report := newAddReport(cli.Streams{Err: &screen, Terminal: terminal}, began)
		for i := range 1500 {
			report.note(sent{file: "f"}, began.Add(time.Duration(i)*time.Millisecond))
		}
		report.note(sent{file: "f", block: "b", err: errors.New("no")}, began.Add(1500*time.Millisecond))
		if err := report.finish(&out, client.FormatTable, began.Add(1500*time.Millisecond)); err != nil {
			t.Fatal(err)
		}
		if want := "added 1500 blocks in 1.5s (1,000/s), 1 failed\n"; out.String() != want {
			t.Errorf("summary %q, want %q", out.String(), want)
		}
		want := "skerry: f: block b: no\n"
		if terminal {
			// The progress line is drawn seven times in 1.5 s, and then erased before the permanent lines.
			want = output.ClearLine + want + output.ClearLine
			if draws := strings.Count(screen.String(), "/s"); draws != 7 {
				t.Errorf("progress drawn %d times, want 7", draws)
			}
			if !strings.Contains(screen.String(), output.ClearLine+"1001 blocks, 1,001/s") {
				t.Errorf("no progress in %q", screen.String())
			}
		}
		if !strings.HasSuffix(screen.String(), want) || !terminal && screen.String() != want {
			t.Errorf("terminal %v: screen %q, want %q at the end", terminal, screen.String(), want)
		}
	}
}
