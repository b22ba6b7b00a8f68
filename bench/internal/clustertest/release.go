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
	"syscall"
)

// release is a commit whose stored data the current build must open.
type release struct {
	commit string
	// format is the data format of the clusters that it creates.
	format uint32
}

// releases lists all releases, from oldest to newest. Each has a recording in testdata.
var releases = []release{
	{"9f6c8a22c3e85abd78c375e45ff4b189c9a0f486", 1},
	{"5bc69330e65ddcad49584c9814bbc9575ae664df", 7},
	{"e5b222e159f3cf7497478d07c4b215cc8f55f932", 9},  // 0.1.0
	{"24ed65ea2a074544e070f9501a7a127672d1e415", 10}, // 0.2.0
	{"f3b4bcc92c135c235bffcdbbbea868f4a8f81a09", 11}, // 0.3.0
	{"786feab42c828d6b001a1082f6e1dc2f9a7bf3bd", 12}, // 0.4.0
	{"464b912b7cbd79556b46a4b9b93fbed792c9c063", 13}, // 0.5.0
	{"6d8693063d96f64012712081ed77f604dc9354f8", 14}, // 0.6.0
	{"5f48a55764d4e9e5a1ee07a5724b8e3d8846ff45", 14}, // 0.7.0
	{"597b4e032c8d418259c7251d25d8a4320a048f67", 14}, // 0.8.0
}

// unreleased lists commits for data formats that no release has as its newest.
var unreleased = []release{
	{"37a34fdb60adec2b6f87616cf22e354d5dd15c2a", 2},
	{"30279173d834741811903ac40f5c8281c9adf688", 3},
	{"65df3a4af14e25870b4153db83752b309d586e38", 4},
	{"574400e9bc8a60d97bda201c6097ffe3a4931653", 5},
	{"6d5dc30b26312581f6443a9bfa1ebd6bd5e0a1f2", 6},
}

// LastRelease returns the commit of the newest release, the only one whose processes may run beside the current build's.
func LastRelease() string { return releases[len(releases)-1].commit }

// runsToday reports whether a process is running the current build, and not an old release.
func runsToday(p *Process) bool { return p.Running() && !isRelease(p.Binary()) }

// isRelease reports whether a path is that of an old release's binary.
func isRelease(path string) bool {
	return slices.ContainsFunc(slices.Concat(releases, unreleased), func(r release) bool {
		return strings.Contains(filepath.Base(path), r.commit)
	})
}

// orNoStorage adds -storage.backend=none to a node's arguments that name no bucket. Releases before 0.8.0 neither know
// nor need that value.
func orNoStorage(path string, args []string) []string {
	outdated := isRelease(path) && !strings.Contains(path, LastRelease())
	if outdated || slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "-storage.") }) {
		return args
	}
	return append(slices.Clip(args), "-storage.backend=none")
}

// ErrNoRelease means that the source of an old release is not available. BuildRelease wraps it.
var ErrNoRelease = errors.New("the release's source is not available")

// BuildRelease compiles the skerry binary at a commit of this repository, and returns its path. The binary is cached in the user's
// cache directory.
func BuildRelease(ctx context.Context, commit string) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", fmt.Errorf("%w: no cache directory for the binary: %w", ErrNoRelease, err)
	}
	path := filepath.Join(cache, "skerry-test", fmt.Sprintf("skerry-%s-%s", commit, runtime.Version()))
	if exists(path) {
		return path, nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return "", fmt.Errorf("%w: no cache directory for the binary: %w", ErrNoRelease, err)
	}
	// Several test packages need the same release, and only one of them should spend the time to build it.
	lock, err := os.Create(path + ".lock")
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil || exists(path) {
		return path, err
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
	// Build to a temporary name and rename, so that an interrupted build is never taken for the binary.
	unfinished := fmt.Sprintf("%s.%d", path, os.Getpid())
	defer os.Remove(unfinished)
	// Without inlining and debug information the build takes a third less time.
	if _, err := in(ctx, source, "go", "build", "-gcflags=./...=-dwarf=false -l", "-ldflags=-w", "-o", unfinished, "./cmd/skerry"); err != nil {
		return "", err
	}
	return path, os.Rename(unfinished, path)
}

// checkOut checks out a commit of the repository that contains the working directory. It fails in a source tarball, and in a shallow
// clone that lacks the commit.
func checkOut(ctx context.Context, commit, into string) error {
	repository, err := in(ctx, ".", "git", "rev-parse", "--show-toplevel")
	if err != nil {
		return err
	}
	if _, err := in(ctx, repository, "git", "cat-file", "-e", commit+"^{commit}"); err != nil {
		return fmt.Errorf("the repository %s lacks commit %s; fetch its full history: %w", repository, commit, err)
	}
	if _, err := in(ctx, ".", "git", "clone", "--quiet", "--shared", "--no-checkout", repository, into); err != nil {
		return err
	}
	_, err = in(ctx, into, "git", "checkout", "--quiet", "--detach", commit)
	return err
}

// in runs a command in a directory and returns its standard output.
func in(ctx context.Context, folder, name string, args ...string) (string, error) {
	command := exec.CommandContext(ctx, name, args...)
	command.Dir = folder
	// Disable workspaces and vendoring, so that the release's go.mod decides what is built. A high GOGC speeds up the compiler. Keep
	// the caller's other GOFLAGS, so that libraries that were already compiled with those flags come from the build cache.
	flags := "GOFLAGS=" + os.Getenv("GOFLAGS") + " -mod=readonly -buildvcs=false"
	command.Env = append(os.Environ(), "GOWORK=off", flags, "GOGC=800", "GOMEMLIMIT=2GiB")
	output, err := command.Output()
	if err != nil {
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			err = fmt.Errorf("%w: %s", err, tail(exit.Stderr))
		}
		return "", fmt.Errorf("%s %s: %w", name, args[0], err)
	}
	return strings.TrimSpace(string(output)), nil
}
