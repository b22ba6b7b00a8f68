// Package blocks has the commands that use the index: they add and import blocks, and query blocks, labels and tenants.
package blocks

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/blockfile"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/internal/refusal"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/router"
)

// listedMax is the number of failures or ids that are listed individually. The rest are only counted.
const listedMax = 10

// Commands returns the commands that use the index.
func Commands() []cli.Command {
	return []cli.Command{
		blockAddCommand(), blockGetCommand(), blockRemoveCommand(), queryCommand(), labelsCommand(), usageCommand(),
		tenantsCommand(), tenantsDescribeCommand(), tenantsDeleteCommand(), tenantsDeletionsCommand(), importCommand(),
	}
}

func blockAddCommand() cli.Command {
	return cli.Command{
		Name: "block add", Args: "FILE...", Summary: "add the blocks of files to the index",
		Detail: `A FILE holds BlockMeta messages in one of these formats: protobuf messages, each after a 4-byte
big-endian length; a single protobuf message; JSON objects, concatenated or in an array; or the
output of block get. For an example, run block get with -o json. Give - as FILE to read the
standard input. Adding a block twice has no effect, so the command can be repeated after a failure.
A block that was compacted or removed since counts as ignored, and one of a deleted tenant as failed.
The first invalid block of a file is not sent, nor is the rest of that file.

-end shifts the times of the blocks and gives them matching IDs, which is useful for sample
data. Their objects are not moved. Each run with -end adds new blocks.
`,
		Setup: setUpBlockAdd,
	}
}

// errReplaced marks a block that is neither added nor a failure, so that a repeated command succeeds after compaction.
var errReplaced = errors.New(refusal.Replaced)

func setUpBlockAdd(set *flag.FlagSet) cli.Action {
	c := client.ChangeFlags(set)
	concurrency := set.Int("concurrency", 16, "`N` number of blocks to send at a time, 1 to 1024")
	end := set.String("end", "", "`TIME` shift all blocks by the same amount, so that the newest ends at TIME: now, -1h, RFC 3339, …")
	return func(ctx context.Context, std cli.Streams, files []string) error {
		if len(files) == 0 {
			return flags.Usagef("give at least one file (- is the standard input)")
		}
		if *concurrency < 1 || *concurrency > 1024 {
			return flags.Usagef("-concurrency is %d: want 1 to 1024", *concurrency)
		}
		by, err := shiftAsked(*end, files)
		if err != nil {
			return err
		}
		conn, err := c.Dial()
		if err != nil {
			return err
		}
		defer conn.Close()
		index := metastorev1.NewIndexServiceClient(conn)
		sender := &sender{
			concurrency: *concurrency,
			open:        func(name string) (io.ReadCloser, error) { return openInput(name, std.In) },
			send: func(ctx context.Context, block *metastorev1.BlockMeta) error {
				if by != 0 {
					if err := Shift(block, by); err != nil {
						return err
					}
				}
				var trailer metadata.MD
				_, err := client.Call(ctx, c, index.AddBlock, &metastorev1.AddBlockRequest{Block: block}, grpc.Trailer(&trailer))
				switch reasons := trailer.Get(router.IgnoredTrailer); {
				case len(reasons) == 0:
					return err
				case reasons[0] == refusal.Replaced:
					return errReplaced
				default:
					return fmt.Errorf("ignored, because %s: leave it out", reasons[0])
				}
			},
		}
		return addBlocks(ctx, std, sender, files, c.Format.Value)
	}
}

// addBlocks sends the blocks in the files and prints a report. It stops at once if the router is unreachable, because sending the
// remaining blocks would fail too.
func addBlocks(ctx context.Context, std cli.Streams, sender *sender, files []string, format string) error {
	sending, stop := context.WithCancel(ctx)
	defer stop()
	report := newAddReport(std, time.Now())
	var unreachable error
	for result := range sender.start(sending, files) {
		var failed *client.Error
		switch {
		case sending.Err() != nil && errors.Is(result.err, client.ErrInterrupted):
			// The call was cancelled, so the block counts as neither added nor failed.
		case report.Added == 0 && errors.As(result.err, &failed) && failed.Unreachable():
			if unreachable == nil {
				unreachable = failed
				stop()
			}
		default:
			report.note(result, time.Now())
		}
	}
	if unreachable != nil {
		return unreachable
	}
	if err := report.finish(std.Out, format, time.Now()); err != nil {
		return err
	}
	switch {
	case ctx.Err() != nil:
		return client.ErrInterrupted
	case report.Added+report.Ignored+report.Failed == 0:
		fmt.Fprintln(std.Err, "the input contains no blocks")
	case report.Failed > 0:
		return fmt.Errorf("%s; correct the errors above and repeat the command", output.Plural(report.Failed, "failure"))
	}
	return nil
}

// sender reads files in order and sends their blocks, with a bounded number of calls in flight.
type sender struct {
	concurrency int
	open        func(name string) (io.ReadCloser, error)
	send        func(context.Context, *metastorev1.BlockMeta) error
}

// sent is the result of sending one block, or the error from reading a file.
type sent struct {
	file string
	// block is the block's id. It is empty if the file could not be read.
	block string
	err   error
}

// job is either a block to send or a read error to report.
type job struct {
	file  string
	block *metastorev1.BlockMeta
	err   error
}

// start sends the blocks and returns a channel of results, which the caller must drain. The channel closes when all blocks are
// sent, or when ctx has ended and the calls in flight have returned. It does not wait for the goroutine that reads the files,
// because a read from a terminal cannot be cancelled.
func (s *sender) start(ctx context.Context, files []string) <-chan sent {
	jobs, results := make(chan job), make(chan sent)
	go func() {
		defer close(jobs)
		for _, file := range files {
			if err := s.read(ctx, file, jobs); err != nil && !put(ctx, jobs, job{file: file, err: err}) {
				return
			}
		}
	}()
	var workers sync.WaitGroup
	for range s.concurrency {
		workers.Go(func() { s.work(ctx, jobs, results) })
	}
	go func() {
		workers.Wait()
		close(results)
	}()
	return results
}

func (s *sender) work(ctx context.Context, jobs <-chan job, results chan<- sent) {
	for {
		select {
		case <-ctx.Done():
			return
		case j, more := <-jobs:
			if !more {
				return
			}
			result := sent{file: j.file, err: j.err}
			if j.err == nil {
				result.block, result.err = j.block.GetId(), s.send(ctx, j.block)
			}
			results <- result
		}
	}
}

// put queues a job. It returns false if ctx ends before the job is queued.
func put(ctx context.Context, jobs chan<- job, j job) bool {
	select {
	case jobs <- j:
		return true
	case <-ctx.Done():
		return false
	}
}

func (s *sender) read(ctx context.Context, file string, jobs chan<- job) error {
	input, err := s.open(file)
	if err != nil {
		return err
	}
	defer input.Close()
	for block, err := range blockfile.Blocks(input) {
		if err != nil {
			return fmt.Errorf("read %s: %w", file, err)
		}
		if !put(ctx, jobs, job{file: file, block: block}) {
			return ctx.Err()
		}
	}
	return nil
}

func openInput(name string, stdin io.Reader) (io.ReadCloser, error) {
	if name == "-" {
		return io.NopCloser(stdin), nil
	}
	return os.Open(name)
}

// addReport counts the results, lists the first failures, and shows progress on a terminal. It is not safe for concurrent use.
type addReport struct {
	Added    uint64       `json:"added"`
	Ignored  uint64       `json:"ignored,omitempty"`
	Failed   uint64       `json:"failed"`
	Seconds  float64      `json:"seconds"`
	Failures []addFailure `json:"failures"` // at most listedMax

	std   cli.Streams
	began time.Time
	shown time.Time
}

type addFailure struct {
	File  string `json:"file"`
	Block string `json:"block,omitempty"`
	Error string `json:"error"`
}

func newAddReport(std cli.Streams, now time.Time) *addReport {
	return &addReport{Failures: []addFailure{}, std: std, began: now, shown: now}
}

func (r *addReport) note(result sent, now time.Time) {
	switch {
	case result.err == nil:
		r.Added++
	case errors.Is(result.err, errReplaced):
		r.Ignored++
	default:
		r.fail(result)
	}
	if r.std.Terminal && now.Sub(r.shown) >= output.ProgressInterval {
		r.shown = now
		fmt.Fprintf(r.std.Err, "%s%s, %s/s", output.ClearLine, output.Plural(r.Added+r.Ignored+r.Failed, "block"), r.rate(now))
	}
}

func (r *addReport) fail(result sent) {
	r.Failed++
	if r.Failed > listedMax {
		return
	}
	failure := addFailure{result.file, result.block, result.err.Error()}
	if failed, ok := errors.AsType[*client.Error](result.err); ok {
		failure.Error = failed.Short()
	}
	r.Failures = append(r.Failures, failure)
	text := failure.Error
	if failure.Block != "" {
		text = fmt.Sprintf("%s: block %.64s: %s", failure.File, failure.Block, text)
	}
	r.print("skerry: " + output.OneLine(text))
}

// print writes a permanent line, after erasing the progress line.
func (r *addReport) print(line string) {
	if r.std.Terminal {
		line = output.ClearLine + line
	}
	fmt.Fprintln(r.std.Err, line)
}

func (r *addReport) finish(w io.Writer, format string, now time.Time) error {
	if r.std.Terminal {
		fmt.Fprint(r.std.Err, output.ClearLine)
	}
	if unlisted := r.Failed - uint64(len(r.Failures)); unlisted > 0 {
		r.print(fmt.Sprintf("skerry: and %s more", output.Plural(unlisted, "failure")))
	}
	elapsed := now.Sub(r.began)
	r.Seconds = elapsed.Seconds()
	if format == client.FormatJSON {
		return output.WriteJSON(w, r)
	}
	text := fmt.Sprintf("added %s in %s (%s/s)", output.Plural(r.Added, "block"), output.Roughly(elapsed), r.rate(now))
	if r.Ignored > 0 {
		text += fmt.Sprintf(", %d ignored (already compacted or removed)", r.Ignored)
	}
	if r.Failed > 0 {
		text += fmt.Sprintf(", %d failed", r.Failed)
	}
	_, err := fmt.Fprintln(w, text)
	return err
}

func (r *addReport) rate(now time.Time) string {
	elapsed := max(now.Sub(r.began), time.Millisecond)
	return output.Thousands(uint64(float64(r.Added) / elapsed.Seconds()))
}
