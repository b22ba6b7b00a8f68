package inventory

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func TestOwnChangesRaiseNoAlarm(t *testing.T) {
	f, root := New(), t.TempDir()
	in := func(name string) string { return filepath.Join(root, "store", name) }
	round := func() error {
		if err := f.MkdirAll(in(""), 0o755); err != nil {
			return err
		}
		for _, name := range []string{"1.log", "1.log", "2.sst"} {
			file, err := f.Create(in(name), "")
			if err != nil {
				return err
			}
			defer file.Close()
		}
		reused, err := f.ReuseForWrite(in("1.log"), in("3.log"), "")
		if err != nil {
			return err
		}
		return errors.Join(reused.Close(), f.Link(in("2.sst"), in("4.sst")), f.Remove(in("2.sst")),
			f.Rename(in("3.log"), in("5.log")), f.Check(), f.RemoveAll(in("")))
	}
	done := make(chan error, 1)
	go func() {
		var err error
		for range 200 {
			err = errors.Join(err, round())
		}
		done <- err
	}()
	var err error
	for len(done) == 0 && err == nil {
		err = f.Check()
	}
	if err = errors.Join(err, <-done); err != nil || len(f.files) > 0 {
		t.Errorf("%v; still listed: %v", err, f.files)
	}
}

func TestEachTableIsCheckedInTheEnd(t *testing.T) {
	f, dir := New(), t.TempDir()
	for i := range 3 * tablesPerCheck {
		name := filepath.Join(dir, fmt.Sprint(i, ".sst"))
		if err := os.WriteFile(name, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		f.use(name)
	}
	if err := os.Remove(filepath.Join(dir, "7.sst")); err != nil || len(f.sample()) != tablesPerCheck {
		t.Fatalf("a check reads %d tables: %v", len(f.sample()), err)
	}
	for range 200 {
		if errors.Is(f.Check(), ErrGone) {
			return
		}
	}
	t.Error("the missing table is never found")
}
