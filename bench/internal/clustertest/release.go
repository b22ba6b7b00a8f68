package clustertest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

// FirstRelease is the commit of the release that today's build must get on with: its
// nodes, its routers and its data directories.
const FirstRelease = "9f6c8a22c3e85abd78c375e45ff4b189c9a0f486"

// SecondFormat is the commit that data directories of data format 2 are known by.
const SecondFormat = "37a34fdb60adec2b6f87616cf22e354d5dd15c2a"

// ThirdFormat is the same of data format 3.
const ThirdFormat = "30279173d834741811903ac40f5c8281c9adf688"

// FourthFormat is the same of data format 4.
const FourthFormat = "65df3a4af14e25870b4153db83752b309d586e38"

// FifthFormat is the same of data format 5.
const FifthFormat = "574400e9bc8a60d97bda201c6097ffe3a4931653"

// SixthFormat is the last commit of data format 6.
const SixthFormat = "6d5dc30b26312581f6443a9bfa1ebd6bd5e0a1f2"

// FixedGroups is the last commit at which the number of groups did not follow the number of nodes. It has data format 7.
const FixedGroups = "5bc69330e65ddcad49584c9814bbc9575ae664df"

// releases are those that tests run beside today's build.
var releases = []string{FirstRelease, SecondFormat, ThirdFormat, FourthFormat, FifthFormat, SixthFormat, FixedGroups}

// runsToday tells whether a process lives, and its binary is none of BuildRelease.
func runsToday(p *Process) bool {
	old := func(release string) bool { return strings.Contains(filepath.Base(p.Binary()), release) }
	return p.Running() && !slices.ContainsFunc(releases, old)
}

// ErrNoRelease is wrapped by errors of BuildRelease where there is nothing to build
// from.
var ErrNoRelease = errors.New("the release's source cannot be had")

// BuildRelease compiles the command as it was at a commit of this repository, and
// returns the binary's path. It is built once and kept in the user's cache folder.
func BuildRelease(ctx context.Context, commit string) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", fmt.Errorf("%w: no folder to keep it in: %w", ErrNoRelease, err)
	}
	path := filepath.Join(cache, "skerry-test", fmt.Sprintf("skerry-%s-%s", commit, runtime.Version()))
	if exists(path) {
		return path, nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return "", fmt.Errorf("%w: no folder to keep it in: %w", ErrNoRelease, err)
	}
	source, err := os.MkdirTemp("", "skerry-release-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(source)
	if err := checkOut(ctx, commit, source); err != nil {
		return "", fmt.Errorf("%w: %w", ErrNoRelease, err)
	}
	if _, err := in(ctx, source, "go", "list", "-deps", "./cmd/skerry"); err != nil {
		return "", fmt.Errorf("%w: %w", ErrNoRelease, err)
	}
	// Whoever builds it at the same time puts the same there.
	unfinished := fmt.Sprintf("%s.%d", path, os.Getpid())
	defer os.Remove(unfinished)
	// Without inlining and debug information the build takes a third less time.
	if _, err := in(ctx, source, "go", "build", "-gcflags=./...=-dwarf=false -l", "-ldflags=-w", "-o", unfinished, "./cmd/skerry"); err != nil {
		return "", err
	}
	return path, os.Rename(unfinished, path)
}

// checkOut writes the files of a commit of the repository around the working folder.
// There is none in a tarball, and a shallow clone lacks old commits.
func checkOut(ctx context.Context, commit, into string) error {
	repository, err := in(ctx, ".", "git", "rev-parse", "--show-toplevel")
	if err != nil {
		return err
	}
	if _, err := in(ctx, repository, "git", "cat-file", "-e", commit+"^{commit}"); err != nil {
		return fmt.Errorf("%s has no commit %s, fetch all of its history: %w", repository, commit, err)
	}
	if _, err := in(ctx, ".", "git", "clone", "--quiet", "--shared", "--no-checkout", repository, into); err != nil {
		return err
	}
	_, err = in(ctx, into, "git", "checkout", "--quiet", "--detach", commit)
	return err
}

// in runs a command in a folder and returns what it writes.
func in(ctx context.Context, folder, name string, args ...string) (string, error) {
	command := exec.CommandContext(ctx, name, args...)
	command.Dir = folder
	// No workspace, no vendoring: the release's module says what is built. GOGC speeds the compiler up.
	// The caller's other flags stay, so that libraries that it has compiled are taken from the build cache.
	flags := "GOFLAGS=" + os.Getenv("GOFLAGS") + " -mod=readonly -buildvcs=false"
	command.Env = append(os.Environ(), "GOWORK=off", flags, "GOGC=800", "GOMEMLIMIT=2GiB")
	output, err := command.Output()
	if err != nil {
		var exit *exec.ExitError
		if errors.As(err, &exit) {
			err = fmt.Errorf("%w: %s", err, tail(exit.Stderr))
		}
		return "", fmt.Errorf("%s %s: %w", name, args[0], err)
	}
	return strings.TrimSpace(string(output)), nil
}
