package inventory

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func TestOwnChangesRaiseNoAlarm(t *testing.T) {
	f, root := New("none"), t.TempDir()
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
	f, dir := New("none"), t.TempDir()
	for i := range 3 * tablesPerCheck {
		name := filepath.Join(dir, fmt.Sprint(i, ".sst"))
		if err := os.WriteFile(name, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		f.add(name)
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

// Each case happens to a file that the store has written, and either has closed or writes to again.
func TestOnlyNeededDataCounts(t *testing.T) {
	empty := func(path string) error { return os.Truncate(path, 0) }
	replace := func(path string) error {
		content, err := os.ReadFile(path)
		return errors.Join(err, os.Remove(path), os.WriteFile(path, content, 0o600))
	}
	nothing := func(string) error { return nil }
	for name, c := range map[string]struct {
		file   string
		closed bool
		happen func(path string) error
		want   error
	}{
		"an emptied log that has grown again": {"1.log", false, empty, ErrTruncated},
		"an emptied manifest":                 {"MANIFEST-1", false, empty, ErrTruncated},
		"an emptied table":                    {"1.sst", true, empty, ErrTruncated},
		"an emptied journal":                  {"1.journal", true, empty, ErrTruncated},
		"a deleted log":                       {"1.log", false, os.Remove, ErrGone},
		"a replaced log":                      {"1.log", false, replace, ErrTruncated},
		"a deleted old log":                   {"1.log", true, os.Remove, nil},
		"a deleted old manifest":              {"MANIFEST-1", true, os.Remove, nil},
		"a deleted log that is not used":      {"store/1.log", false, os.Remove, nil},
		"a table that is replaced by a copy":  {"1.sst", true, replace, nil},
		"an open log":                         {"1.log", false, nothing, nil},
		"a table":                             {"1.sst", true, nothing, nil},
	} {
		for _, stableInodes := range []bool{true, false} {
			dir := t.TempDir()
			f, path := New(filepath.Join(dir, "store")), filepath.Join(dir, c.file)
			if !stableInodes {
				f.sameFile = func(_, _ os.FileInfo) bool { return false }
			}
			made := f.MkdirAll(filepath.Dir(path), 0o755)
			file, err := f.Create(path, "")
			if err = errors.Join(made, err); err != nil {
				t.Fatal(err)
			}
			_, err = file.Write([]byte("the first record"))
			if c.closed {
				err = errors.Join(err, file.Close(), c.happen(path))
			} else {
				err = errors.Join(err, c.happen(path))
				_, writeErr := file.Write([]byte("the second record"))
				err = errors.Join(err, writeErr)
				defer file.Close()
			}
			if got := f.Check(); err != nil || !errors.Is(got, c.want) {
				t.Errorf("%s, with stable inodes %t: got %v, want %v; %v", name, stableInodes, got, c.want, err)
			}
		}
	}
}

func TestDeletedSpareLogIsCreatedAgain(t *testing.T) {
	f, dir := New("none"), t.TempDir()
	file, err := f.ReuseForWrite(filepath.Join(dir, "1.log"), filepath.Join(dir, "2.log"), "")
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(f.Check(), file.Close()); err != nil {
		t.Error(err)
	}
}
