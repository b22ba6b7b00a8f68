package logqueue

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
)

// output-blocks-nothing: while nobody reads, writers go on, memory stays bounded, and the newest lines are kept whole.
func TestBlockedReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lines, lineBytes = 3000, 1000
		reader, pipe := io.Pipe()
		w, before := &Writer{Out: pipe}, Dropped()
		for i := range lines {
			fmt.Fprintf(w, "%0*d\n", lineBytes-1, i)
		}
		fmt.Fprintln(w, "the reason for the exit")
		if w.Sync() == nil {
			t.Error("Sync succeeded although nothing was read")
		}
		go func() { pipe.CloseWithError(w.Sync()) }()
		read, err := io.ReadAll(reader)
		got := strings.Split(strings.TrimSuffix(string(read), "\n"), "\n")
		if err != nil || len(read) > queueBytes+lineBytes || got[len(got)-1] != "the reason for the exit" {
			t.Errorf("%d bytes were kept, and end with %.30q; %v", len(read), got[len(got)-1], err)
		}
		if lost := Dropped() - before; int(lost)+len(got) != lines+1 {
			t.Errorf("%d lines arrived, and %d were counted as dropped", len(got), lost)
		}
	})
}

func TestClosedReader(t *testing.T) {
	reader, pipe := io.Pipe()
	reader.Close()
	w, before := &Writer{Out: pipe}, Dropped()
	if _, err := fmt.Fprintln(w, "lost"); err != nil || w.Sync() != nil || Dropped() != before+1 {
		t.Errorf("%v; %d lines were counted as dropped", err, Dropped()-before)
	}
}
