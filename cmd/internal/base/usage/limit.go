package usage

import (
	"fmt"
	"strings"

	"github.com/skerrydb/skerry/internal/bytesize"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// LimitText describes a tenant's size limit in a few words, or returns "" if it has none.
func LimitText(size *nodev1.TenantSize) string {
	limit, share, leaves := Limit(size)
	if limit == "" {
		return ""
	}
	return strings.TrimSuffix(share+" of "+limit+", enough for "+leaves, ", enough for ")
}

// Limit formats a tenant's size limit, the share of it that is used, and the days of data that it leaves. Each is empty
// if it does not apply.
func Limit(size *nodev1.TenantSize) (limit, share, leaves string) {
	if size.GetSizeLimit() == 0 {
		return "", "", ""
	}
	if days := size.LimitDays(); days > 0 {
		leaves = fmt.Sprintf("%.1f days", days)
	}
	return bytesize.Format(int64(size.SizeLimit)), fmt.Sprintf("%.0f %%", 100*size.LimitShare()), leaves
}
