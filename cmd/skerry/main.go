// Command skerry is a metadata store for profiling blocks, and the tool that operates it. The first arguments select the command.
//
// Results go to standard output, and errors go to standard error, one line each. The exit code is 0 for success, 1 for a failure,
// and 2 for a usage error. It is 3 if a node stopped because it was unsafe to continue, such as after a disk failure, or if a
// command timed out while it waited for an accepted change.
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

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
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
	"github.com/skerrydb/skerry/cmd/internal/commands/estimate"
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
	// exitPending means that a command timed out while it waited for a change to complete.
	exitPending = 3
)

// heapSampleBytes is the number of bytes allocated between two samples of the heap profile. It is four times Go's default, because
// with the default, sampling takes more than 1 % of a busy server's CPU time.
const heapSampleBytes = 2 << 20

func main() {
	runtime.MemProfileRate = heapSampleBytes
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	// Restore the default signal handling after the first signal, so that a second one ends a slow shutdown.
	context.AfterFunc(ctx, stop)
	std := cli.Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr, Env: os.LookupEnv, Terminal: cli.IsTerminal(os.Stderr)}
	flush := func() {}
	if len(os.Args) > 1 && slices.ContainsFunc(serverCommands(), func(c cli.Command) bool { return c.Name == os.Args[1] }) {
		flush = queueOutput(&std)
	}
	code := run(ctx, std, os.Args[1:])
	flush()
	os.Exit(code)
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
	if _, ok := errors.AsType[*flags.UsageError](err); ok {
		return exitUsage
	}
	if _, ok := errors.AsType[*server.FaultError](err); ok {
		return exitFault
	}
	if _, ok := errors.AsType[*cli.PendingError](err); ok {
		return exitPending
	}
	return exitFailure
}

// commands returns the command table, in the order of the help.
func commands() []cli.Command {
	return slices.Concat(demo.Commands(cluster.Commands()), serverCommands(), []cli.Command{founding.Command(), configcheck.Command()},
		blocks.Commands(), cluster.Commands(), []cli.Command{doctor.Command()},
		compaction.Commands(), retention.Commands(), []cli.Command{estimate.Command()}, mirrors.Commands(),
		bucket.Commands(), backups.Commands(),
		kubernetes.Commands(append(cluster.Commands(), founding.Command(), doctor.Command())),
		[]cli.Command{completion.Command(), versionCommand()}, bench.Commands(), inspect.Commands())
}
