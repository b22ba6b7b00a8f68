package clustertest

import (
	"errors"
	"testing"
)

// released returns the path of a binary built from an earlier commit.
func released(t *testing.T, commit string) string {
	t.Helper()
	path, err := BuildRelease(t.Context(), commit)
	if errors.Is(err, ErrNoRelease) {
		t.Skip(err)
	}
	must(t, err)
	return path
}

func TestNoRelease(t *testing.T) {
	if _, err := BuildRelease(t.Context(), "0123456789012345678901234567890123456789"); !errors.Is(err, ErrNoRelease) {
		t.Errorf("got %v", err)
	}
	t.Chdir(t.TempDir())
	if _, err := BuildRelease(t.Context(), "0123456789012345678901234567890123456789"); !errors.Is(err, ErrNoRelease) {
		t.Errorf("got %v", err)
	}
}
