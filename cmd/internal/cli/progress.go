package cli

import (
	"fmt"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/cli/output"
)

// ProgressLine is a line of the terminal that is written again and again.
type ProgressLine struct {
	Std Streams
	// How often a line is written if there is no terminal, 0 for never; and when the last one was.
	Lines time.Duration
	Told  time.Time

	written bool
}

// Write shows a text in place of the last one.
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

// Clear takes the line away.
func (p *ProgressLine) Clear() {
	if p.written {
		fmt.Fprint(p.Std.Err, output.ClearLine)
	}
}

// ShowProgress runs work that reports what it does, and with how many of about how many blocks, and shows that to the user.
func ShowProgress(std Streams, work func(progress func(what string, blocks, of uint64)) error) error {
	line := ProgressLine{Std: std, Lines: output.ImportLineInterval, Told: time.Now()}
	defer line.Clear()
	return work(func(what string, blocks, of uint64) {
		if of > 0 {
			of = max(of, blocks) // the total was counted before the work started
			what += fmt.Sprintf(": %s of %s blocks, %d %%", output.Thousands(blocks), output.Thousands(of), 100*blocks/of)
		}
		line.Write(what)
	})
}
