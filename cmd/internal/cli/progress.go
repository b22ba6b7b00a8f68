package cli

import (
	"fmt"
	"io"
	"os"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
)

// ProgressLine shows progress on one terminal line, which each update overwrites.
type ProgressLine struct {
	Std Streams
	// Lines is the interval at which progress is printed as separate lines when there is no terminal; 0 prints none. Told is the
	// time at which the last such line was printed.
	Lines time.Duration
	Told  time.Time

	written bool
}

// Write replaces the progress text.
func (p *ProgressLine) Write(text string) {
	switch {
	case p.Std.Terminal:
		p.written = true
		fmt.Fprint(p.Std.Err, output.ClearLine, output.OneLine(text))
	case p.Lines > 0 && time.Since(p.Told) >= p.Lines:
		p.Told = time.Now()
		fmt.Fprintln(p.Std.Err, output.OneLine(text))
	}
}

// Clear erases the progress line.
func (p *ProgressLine) Clear() {
	if p.written {
		fmt.Fprint(p.Std.Err, output.ClearLine)
	}
}

// ShowProgress runs the given function and displays its progress. That function reports its current step, the number of blocks done,
// and the estimated total.
func ShowProgress(std Streams, work func(progress func(what string, blocks, of uint64)) error) error {
	line := ProgressLine{Std: std, Lines: output.ImportLineInterval, Told: time.Now()}
	defer line.Clear()
	return work(func(what string, blocks, of uint64) {
		if of > 0 {
			of = max(of, blocks) // the total was estimated before the work started, so it may be too low
			what += fmt.Sprintf(": %s of %s blocks, %d %%", output.Thousands(blocks), output.Thousands(of), 100*blocks/of)
		}
		line.Write(what)
	})
}

// IsTerminal reports whether a stream is a terminal.
func IsTerminal(w io.Writer) bool {
	file, _ := w.(*os.File)
	info, err := file.Stat() // It fails for nil.
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}
