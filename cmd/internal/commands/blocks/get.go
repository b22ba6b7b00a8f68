package blocks

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/blockfile"
	"github.com/skerrydb/skerry/cmd/internal/cli/blockview"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// blocksHelp is part of the help of the commands that use blockFlags.
const blocksHelp = `A BLOCK is an id, or the name of an object as skerry doctor and check objects print it, such as
blocks/3/TENANT/ID/block.bin. Only ids need -shard and -tenant. Blocks of a segment-writer belong
to no tenant, so leave -tenant out for them.
`

// blockFlags declares -tenant and -shard. The returned function parses ids and object names, and keeps their order.
func blockFlags(set *flag.FlagSet) func(args []string) ([]*metastorev1.BlockList, error) {
	var shard flags.Shard
	tenant := set.String("tenant", "", "`TENANT` tenant of the blocks that are given by id; empty for segments")
	set.Var(&shard, "shard", "`N` data shard of the blocks that are given by id; required for them")
	return func(args []string) (lists []*metastorev1.BlockList, err error) {
		if len(args) == 0 {
			return nil, flags.Usagef("give at least one block id or object name")
		}
		for _, arg := range args {
			list := &metastorev1.BlockList{Tenant: *tenant, Shard: shard.Value, Blocks: []string{arg}}
			_, idErr := metastorev1.ParseID(arg)
			switch at, named := blockobject.Parse(arg); {
			case named:
				list = &metastorev1.BlockList{Shard: at.Shard, Blocks: []string{at.ID.String()}}
				if at.Kind == blockobject.Block {
					list.Tenant = at.Directory
				}
			case strings.Contains(arg, "/"):
				return nil, flags.Usagef("%.200q is not the name of a block's object: want segments/SHARD/anonymous/ID/block.bin "+
					"or blocks/SHARD/TENANT/ID/block.bin, without the storage prefix", arg)
			case idErr != nil:
				return nil, flags.Usage(idErr)
			case !shard.IsSet:
				return nil, flags.Usagef("-shard is needed for a block id; skerry query shows it")
			}
			if n := len(lists) - 1; n >= 0 && lists[n].Tenant == list.Tenant && lists[n].Shard == list.Shard {
				lists[n].Blocks = append(lists[n].Blocks, list.Blocks...)
			} else {
				lists = append(lists, list)
			}
		}
		return lists, nil
	}
}

func blockGetCommand() cli.Command {
	return cli.Command{
		Name: "block get", Args: "BLOCK...", Summary: "read blocks by id or by object name",
		Detail: blocksHelp + "\nThe output of -o json and -o proto can be passed to block add. With -o proto, each block is written\n" +
			"as a length prefix and a protobuf message.\n",
		Setup: setUpBlockGet,
	}
}

func setUpBlockGet(set *flag.FlagSet) cli.Action {
	c, parse := client.Flags(set, client.FormatCSV, client.FormatProto), blockFlags(set)
	return func(ctx context.Context, std cli.Streams, args []string) error {
		lists, err := parse(args)
		if err != nil {
			return err
		}
		conn, err := c.Dial()
		if err != nil {
			return err
		}
		defer conn.Close()
		defer c.WarnIfIncomplete(std.Err)
		var found []*metastorev1.BlockMeta
		var lacking []string
		for _, list := range lists {
			answer, err := client.Call(ctx, c, metastorev1.NewIndexServiceClient(conn).GetBlockMetadata, &metastorev1.GetBlockMetadataRequest{Blocks: list})
			if err != nil {
				return err
			}
			found = append(found, answer.GetBlocks()...)
			lacking = append(lacking, slices.DeleteFunc(list.Blocks, func(id string) bool {
				return slices.ContainsFunc(answer.GetBlocks(), func(block *metastorev1.BlockMeta) bool { return block.GetId() == id })
			})...)
		}
		if c.Format.Value == client.FormatJSON {
			var list blockfile.ReadableList
			if list, err = blockfile.NewReadableList(found); err == nil {
				err = output.WriteJSON(std.Out, list)
			}
		} else {
			err = writeBlocks(c.Out(std), c.Format.Value, found, false)
		}
		return cmp.Or(err, missing(lacking, len(args)))
	}
}

// missing returns an error that lists the ids that were not found. Servers omit unknown ids from the response without an error.
func missing(lacking []string, asked int) error {
	if len(lacking) == 0 {
		return nil
	}
	named := strings.Join(lacking[:min(len(lacking), listedMax)], ", ")
	if len(lacking) > listedMax {
		named += ", ..."
	}
	return fmt.Errorf("%d of %d blocks not found: %s; check -tenant and -shard", len(lacking), asked, named)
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
		return output.WriteJSON(w, map[string]any{"blocks": blockview.NewList(blocks)})
	default:
		return blockview.WriteTable(w, blocks, withLabels)
	}
}
