package inspect

import (
	"context"
	"flag"
	"fmt"
	"io"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

func pathText(path [][]byte) string {
	parts := make([]string, len(path))
	for i, name := range path {
		parts[i] = flags.BytesText(name)
	}
	return strings.Join(parts, "/")
}

func parsePath(text string) ([][]byte, error) {
	if text == "" {
		return nil, nil
	}
	var path [][]byte
	for part := range strings.SplitSeq(text, "/") {
		name, err := flags.ParseBytes(part)
		if err != nil {
			return nil, err
		}
		path = append(path, name)
	}
	return path, nil
}

// writeRow prints a row in decoded form, or as raw bytes if its format is unknown.
func writeRow(w io.Writer, path [][]byte, key, value []byte) error {
	keyText, valueText, known := statemachine.DescribeRow(path, key, value)
	if !known {
		keyText, valueText = "-", flags.BytesText(value)
	}
	_, err := fmt.Fprintf(w, "%s  %s\n    %s\n", flags.BytesText(key), output.Printable(keyText), output.Printable(valueText))
	return err
}

func setUpInspectScan(set *flag.FlagSet) cli.Action {
	s := storeFlags(set)
	s.bucketFlags(set)
	from := set.String("from", "", "`KEY` first key to show")
	limit := set.Int("limit", 100, "`N` rows at most; 0 for all")
	return cli.NoArgs(func(_ context.Context, std cli.Streams) error {
		return s.view(std, *from, func(bucket *kv.Bucket, path [][]byte, start []byte) error {
			return scanBucket(std.Out, bucket, path, start, *limit)
		})
	})
}

func scanBucket(w io.Writer, bucket *kv.Bucket, path [][]byte, start []byte, limit int) error {
	shown := 0
	cursor := bucket.Cursor()
	for k, v := cursor.Seek(start); k != nil; k, v = cursor.Next() {
		if limit > 0 && shown == limit {
			_, err := fmt.Fprintf(w, "… to see more rows, use -from %s, or a larger -limit\n", flags.BytesText(k))
			return err
		}
		shown++
		if v == nil {
			if _, err := fmt.Fprintf(w, "%s/  a bucket\n", flags.BytesText(k)); err != nil {
				return err
			}
			continue
		}
		if err := writeRow(w, path, k, v); err != nil {
			return err
		}
	}
	return nil
}

func setUpInspectGet(set *flag.FlagSet) cli.Action {
	s := storeFlags(set)
	s.bucketFlags(set)
	return func(_ context.Context, std cli.Streams, args []string) error {
		if len(args) != 1 {
			return flags.Usagef("%d keys are given, want one", len(args))
		}
		return s.view(std, args[0], func(bucket *kv.Bucket, path [][]byte, key []byte) error {
			value := bucket.Get(key)
			if value == nil {
				return fmt.Errorf("there is no key %s in bucket %s; see: skerry inspect scan", flags.BytesText(key), pathText(path))
			}
			return writeRow(std.Out, path, key, value)
		})
	}
}

// digestView is a group's digest. The order of its fields is part of the JSON output format.
type digestView struct {
	Group   uint64 `json:"group"`
	Applied uint64 `json:"applied"`
	State   string `json:"state"`
	Data    string `json:"data"`
}

func setUpInspectHash(set *flag.FlagSet) cli.Action {
	s := storeFlags(set)
	format := client.FormatFlag(set, client.FormatCSV)
	return cli.NoArgs(func(_ context.Context, std cli.Streams) error {
		digests := []digestView{}
		if err := s.open(std, func(engine *kv.Engine) error {
			return eachGroup(engine, func(group uint64, tx *kv.Tx) error {
				if group == 0 {
					return nil // group 0 is the node's local state, and is not replicated
				}
				d, err := statemachine.DigestOf(tx)
				digests = append(digests, digestView{group, d.Applied, fmt.Sprintf("%x", d.State), fmt.Sprintf("%x", d.Data)})
				return err
			})
		}); err != nil {
			return err
		}
		rows := output.NewGrid("GROUP", "APPLIED", "STATE", "DATA")
		for _, d := range digests {
			rows.Row(d.Group, d.Applied, d.State[:16], d.Data[:16])
		}
		return client.Show(std, &client.Client{Format: format}, digests, rows.Write, nil)
	})
}
