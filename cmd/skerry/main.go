// Command skerry is a metadata store for profiling blocks, and the tool to
// operate it: one binary whose first words choose what it does.
//
// This package parses, wires, runs and exits; what it finds goes to standard
// output, what went wrong to standard error, one line each. It exits with 0, 1
// for a failure, 2 for wrong usage, and 3 when a node gave up because it must not
// go on, as when its disk fails, or when a change was accepted and waited for, but
// is not complete yet.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"syscall"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli/output"
	"github.com/skerrydb/skerry/cmd/internal/commands/backups"
	"github.com/skerrydb/skerry/cmd/internal/commands/bench"
	"github.com/skerrydb/skerry/cmd/internal/commands/blocks"
	"github.com/skerrydb/skerry/cmd/internal/commands/bucket"
	"github.com/skerrydb/skerry/cmd/internal/commands/cluster"
	"github.com/skerrydb/skerry/cmd/internal/commands/compaction"
	"github.com/skerrydb/skerry/cmd/internal/commands/completion"
	"github.com/skerrydb/skerry/cmd/internal/commands/configcheck"
	"github.com/skerrydb/skerry/cmd/internal/commands/demo"
	"github.com/skerrydb/skerry/cmd/internal/commands/doctor"
	"github.com/skerrydb/skerry/cmd/internal/commands/founding"
	"github.com/skerrydb/skerry/cmd/internal/commands/inspect"
	"github.com/skerrydb/skerry/cmd/internal/commands/kubernetes"
	"github.com/skerrydb/skerry/cmd/internal/commands/mirrors"
	"github.com/skerrydb/skerry/cmd/internal/commands/retention"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/security/redact"
	"github.com/skerrydb/skerry/cmd/internal/server"
)

const (
	exitOK      = 0
	exitFailure = 1
	exitUsage   = 2
	exitFault   = 3
	// A command that waits has waited long enough.
	exitPending = 3
)

// heapSampleBytes is how much is allocated between two samples of the heap profile. Go's default is a quarter of it, and
// then the samples take more than 1 % of a busy server's CPU time.
const heapSampleBytes = 2 << 20

func main() {
	runtime.MemProfileRate = heapSampleBytes
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	// A second signal ends the process, should the first one take too long.
	context.AfterFunc(ctx, stop)
	code := run(ctx, cli.Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr, Env: os.LookupEnv, Terminal: isTerminal(os.Stderr)}, os.Args[1:])
	os.Exit(code)
}

func isTerminal(file *os.File) bool {
	info, err := file.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}

// run executes a command line and returns the exit code.
func run(ctx context.Context, std cli.Streams, args []string) int {
	err := error(nil)
	if len(args) > 0 && args[0] == completion.CompleteCommand {
		err = completion.AnswerShell(ctx, std, commands(), args[1:])
	} else {
		err = cli.Dispatch(ctx, std, commands(), args)
	}
	if err == nil || errors.Is(err, config.ErrPrinted) {
		return exitOK
	}
	fmt.Fprintln(std.Err, "skerry:", output.OneLine(redact.Message(err.Error(), args)))
	var usage *flags.UsageError
	if errors.As(err, &usage) {
		return exitUsage
	}
	var fault *server.FaultError
	if errors.As(err, &fault) {
		return exitFault
	}
	var pending *cli.PendingError
	if errors.As(err, &pending) {
		return exitPending
	}
	return exitFailure
}

// commands is the table, in the order of help.
func commands() []cli.Command {
	return slices.Concat(demo.Commands(), serverCommands(), []cli.Command{founding.Command(), configcheck.Command()},
		blocks.Commands(), cluster.Commands(), []cli.Command{doctor.Command()},
		compaction.Commands(), retention.Commands(), mirrors.Commands(), bucket.Commands(), backups.Commands(), kubernetes.Commands(),
		[]cli.Command{completion.Command(), versionCommand()}, bench.Commands(), inspect.Commands())
}
