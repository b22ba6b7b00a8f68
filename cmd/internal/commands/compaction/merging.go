package compaction

import (
	"io"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

type mergingView struct {
	Enabled          bool                `json:"enabled"`
	Counted          bool                `json:"counted"`
	BlocksWaiting    uint64              `json:"blocks_waiting"`
	BytesWaiting     uint64              `json:"bytes_waiting"`
	BlocksFailed     uint64              `json:"blocks_failed"`
	BlocksSaved      int64               `json:"blocks_saved"`
	BytesSaved       int64               `json:"bytes_saved"`
	BlocksTooLarge   uint64              `json:"blocks_too_large"`
	BlocksTooFew     uint64              `json:"blocks_too_few"`
	BlocksExpiring   uint64              `json:"blocks_expiring"`
	Hindrance        string              `json:"hindrance,omitempty"`
	Tenants          []tenantMergingView `json:"tenants"`
	TenantsTruncated bool                `json:"tenants_truncated"`
}

type tenantMergingView struct {
	Tenant         string `json:"tenant"`
	BlocksWaiting  uint64 `json:"blocks_waiting"`
	BlocksTooLarge uint64 `json:"blocks_too_large"`
	BlocksTooFew   uint64 `json:"blocks_too_few"`
	BlocksExpiring uint64 `json:"blocks_expiring"`
	BlocksFailed   uint64 `json:"blocks_failed"`
	BlocksSaved    int64  `json:"blocks_saved"`
	BytesSaved     int64  `json:"bytes_saved"`
}

// newMergingView returns nil for a router that knows no merging.
func newMergingView(m *nodev1.MergeStatus) *mergingView {
	if m == nil {
		return nil
	}
	view := &mergingView{
		Enabled: m.Enabled, Counted: m.Counted, BlocksWaiting: m.BlocksWaiting, BytesWaiting: m.BytesWaiting,
		BlocksFailed: m.BlocksFailed, BlocksSaved: m.BlocksSaved, BytesSaved: m.BytesSaved,
		BlocksTooLarge: m.BlocksTooLarge, BlocksTooFew: m.BlocksTooFew, BlocksExpiring: m.BlocksExpiring, Hindrance: m.Hindrance,
		Tenants: []tenantMergingView{}, TenantsTruncated: m.TenantsTruncated,
	}
	for _, t := range m.Tenants {
		view.Tenants = append(view.Tenants, tenantMergingView{
			t.Tenant, t.BlocksWaiting, t.BlocksTooLarge, t.BlocksTooFew, t.BlocksExpiring, t.BlocksFailed, t.BlocksSaved, t.BytesSaved,
		})
	}
	return view
}

func (v *mergingView) tenantsTable(rowsMax int) func(io.Writer) error {
	if v == nil || len(v.Tenants) == 0 {
		return output.Text("")
	}
	table := output.NewGrid("TENANT", "WAITING", "TOO LARGE", "TOO FEW", "EXPIRING", "FAILED", "BLOCKS SAVED", "BYTES SAVED")
	for _, t := range v.Tenants[:min(len(v.Tenants), rowsMax)] {
		table.Row(t.Tenant, output.Count(t.BlocksWaiting), output.Count(t.BlocksTooLarge), output.Count(t.BlocksTooFew),
			output.Count(t.BlocksExpiring), output.Count(t.BlocksFailed),
			output.Count(max(0, t.BlocksSaved)), output.Bytes(max(0, t.BytesSaved)))
	}
	title := "merging by tenant, most unmerged blocks first"
	if v.TenantsTruncated {
		title += "; smaller tenants are left out, and counts may be too low"
	}
	return output.Titled(title, table)
}
