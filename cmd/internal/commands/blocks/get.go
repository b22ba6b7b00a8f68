package blocks

import (
	"context"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/blockfile"
	"github.com/skerrydb/skerry/cmd/internal/cli/blockview"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli/output"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

func blockGetCommand() cli.Command {
	return cli.Command{
		Name: "block get", Args: "ID...", Summary: "read blocks by id",
		Detail: "Blocks of a segment-writer belong to no tenant, so leave -tenant out for them. The output of\n" +
			"-o json and -o proto can be passed to block add. With -o proto, each block is written as a\nlength prefix and a protobuf message.\n",
		Setup: setUpBlockGet,
	}
}

func setUpBlockGet(set *flag.FlagSet) cli.Action {
	c := client.Flags(set, client.FormatCSV, client.FormatProto)
	var shard flags.Shard
	tenant := set.String("tenant", "", "`TENANT` tenant of the blocks; empty for segments")
	set.Var(&shard, "shard", "`N` data shard of the blocks; required")
	return func(ctx context.Context, std cli.Streams, ids []string) error {
		if len(ids) == 0 {
			return flags.Usagef("give at least one block id")
		}
		if !shard.IsSet {
			return flags.Usagef("-shard is needed")
		}
		for _, id := range ids {
			if _, err := metastorev1.ParseID(id); err != nil {
				return flags.Usage(err)
			}
		}
		conn, err := c.Dial()
		if err != nil {
			return err
		}
		defer conn.Close()
		defer c.WarnIfIncomplete(std.Err)
		answer, err := client.Call(ctx, c, metastorev1.NewIndexServiceClient(conn).GetBlockMetadata, &metastorev1.GetBlockMetadataRequest{
			Blocks: &metastorev1.BlockList{Tenant: *tenant, Shard: shard.Value, Blocks: ids},
		})
		if err != nil {
			return err
		}
		if c.Format.Value == client.FormatJSON {
			var list blockfile.ReadableList
			if list, err = blockfile.NewReadableList(answer.GetBlocks()); err == nil {
				err = output.WriteJSON(std.Out, list)
			}
		} else {
			err = writeBlocks(c.Out(std), c.Format.Value, answer.GetBlocks(), false)
		}
		if err != nil {
			return err
		}
		return missing(ids, answer.GetBlocks())
	}
}

// missing returns an error that lists the ids that were not found. Servers omit unknown ids from the response without an error.
func missing(ids []string, found []*metastorev1.BlockMeta) error {
	lacking := slices.DeleteFunc(slices.Clone(ids), func(id string) bool {
		return slices.ContainsFunc(found, func(block *metastorev1.BlockMeta) bool { return block.GetId() == id })
	})
	if len(lacking) == 0 {
		return nil
	}
	named := strings.Join(lacking[:min(len(lacking), listedMax)], ", ")
	if len(lacking) > listedMax {
		named += ", ..."
	}
	return fmt.Errorf("%d of %d blocks not found: %s; check -tenant and -shard", len(lacking), len(ids), named)
}

// writeBlocks writes blocks in one of the formats; withLabels adds a column of
// label sets to the table.
func writeBlocks(w io.Writer, format string, blocks []*metastorev1.BlockMeta, withLabels bool) error {
	switch format {
	case client.FormatProto:
		for _, block := range blocks {
			if err := blockfile.WriteFrame(w, block); err != nil {
				return err
			}
		}
		return nil
	case client.FormatJSON:
		return output.WriteJSON(w, struct {
			Blocks []blockview.Block `json:"blocks"`
		}{blockview.NewList(blocks)})
	default:
		return blockview.WriteTable(w, blocks, withLabels)
	}
}
