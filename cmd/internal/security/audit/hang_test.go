package audit

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
)

// While the file hangs, actions are refused instead of waiting, and the server can stop. Afterwards the log works again.
func TestFileThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "audit")
		l, err := Open(Options{Path: path}, nil, nil)
		must(t, err)
		recovered := make(chan struct{})
		hang := func() error {
			<-recovered
			return nil
		}
		if err := l.inTime(hang); !errors.Is(err, errHangs) {
			t.Errorf("the write that hangs: %v", err)
		}
		if _, err := l.begin(t.Context(), operate, nil); err == nil {
			t.Error("an action may run although its attempt was not written")
		}
		close(recovered)
		_, err = l.begin(t.Context(), operate, nil)
		must(t, err)
		if content, _ := os.ReadFile(path); len(content) == 0 {
			t.Error("the log is empty")
		}

		recovered = make(chan struct{})
		defer close(recovered)
		_ = l.inTime(hang)
		if err := l.Close(); !errors.Is(err, errHangs) {
			t.Errorf("Close returns %v", err)
		}
	})
}
