package bucket

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/storage/objects"
)

func checkBucketCommand() cli.Command {
	return cli.Command{
		Name: "check bucket", Summary: "test each bucket operation that Skerry needs",
		Required: cli.NeedsBucket,
		Detail: `The check needs no cluster. Run it on a node's machine with the node's settings, because it uses
the credentials, network and clock of this process. It writes three objects below a new prefix
skerry-check-…/ and deletes them, even if it is interrupted. It reads the records of
deletions, as a restore would. For each failure it reports the cause and any missing permission.
It also says if the bucket keeps deleted objects.

Exit codes: 0 all operations work, possibly slowly; 1 an operation fails; 2 wrong usage.
`,
		Setup: setUpCheckBucket,
	}
}

func setUpCheckBucket(set *flag.FlagSet) cli.Action {
	settings := config.ObjectFlags(set)
	format := client.FormatFlag(set, client.FormatCSV)
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if len(args) > 0 {
			return flags.Usagef("unexpected argument %q; give a config file with -config.file", args[0])
		}
		options, err := settings()
		if err != nil {
			return err
		}
		// Accept an empty folder as a bucket, but do not create a missing one.
		if _, err := os.Stat(options.Folder); err == nil {
			options.Existing = false
		}
		options.Retry.ThrottleLimit = -1 // report throttling as a failure instead of waiting for it to end
		store, err := objects.Open(options, prometheus.NewRegistry())
		if err != nil {
			return err
		}
		t := runTrial(ctx, store)
		if ctx.Err() != nil {
			return errors.Join(client.ErrInterrupted, t.cleanupError())
		}
		err = client.Show(std, &client.Client{Format: format}, t, t.write, nil)
		return errors.Join(err, t.verdict(), t.cleanupError())
	}
}

func (t *trial) write(w io.Writer) error {
	grid := output.NewGrid("OPERATION", "RESULT", "TIME")
	var failures strings.Builder
	for _, step := range t.Steps {
		took := fmt.Sprintf("%d ms", step.Millis)
		switch step.Result {
		case stepSkipped:
			took = ""
		case stepFailed:
			fmt.Fprintf(&failures, "\n%s: bucket-%s\n  cause  %s\n  do     %s\n", step.Operation, step.Cause, output.OneLine(step.Error), step.Remedy)
		}
		grid.Row(step.Operation, step.Result, took)
	}
	for _, kept := range t.Keeps {
		fmt.Fprintf(&failures, "\n%s\n", output.OneLine(kept.String()))
	}
	return output.WriteAll(w, output.Text(output.OneLine(t.Bucket)+"\n\n"), grid.Write, output.Text(failures.String()))
}

func (t *trial) verdict() error {
	var failed []string
	for _, step := range t.Steps {
		if step.Result == stepFailed {
			failed = append(failed, step.Operation)
		}
	}
	return errorUnless(nil, len(failed) == 0, "these bucket operations failed: "+strings.Join(failed, ", "))
}

func (t *trial) cleanupError() error {
	return errorUnless(nil, len(t.Left) == 0, "these objects may remain, delete them manually: "+strings.Join(t.Left, ", "))
}
