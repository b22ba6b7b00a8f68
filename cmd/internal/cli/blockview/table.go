package blockview

import (
	"io"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// WriteTable writes a row for each block.
func WriteTable(w io.Writer, blocks []*metastorev1.BlockMeta, withLabels bool) error {
	columns := []any{"BLOCK", "TENANT", "SHARD", "LEVEL", "MIN TIME", "MAX TIME", "DATASETS", "SIZE"}
	if withLabels {
		columns = append(columns, "LABELS")
	}
	table := output.NewGrid(columns...)
	for _, block := range blocks {
		b := New(block)
		cells := []any{b.ID, b.Tenant, b.Shard, b.Level, b.MinTime, b.MaxTime, len(b.Datasets), output.Bytes(b.Size)}
		if withLabels {
			cells = append(cells, strings.Join(b.LabelSets(), "\n"))
		}
		table.Row(cells...)
	}
	return table.Write(w)
}
