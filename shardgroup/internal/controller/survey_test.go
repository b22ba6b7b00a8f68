package controller

import (
	"errors"
	"testing"

	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

func TestSizeLimited(t *testing.T) {
	own := map[string]uint64{"a": 1, "free": 0}
	for name, c := range map[string]struct {
		limits retention.Periods
		err    error
		want   map[string]bool
	}{
		"own limits": {limits: retention.Periods{Bytes: own}, want: map[string]bool{"a": true}},
		"a default":  {limits: retention.Periods{Bytes: own, DefaultBytes: 1}, want: map[string]bool{"a": true, "other": true}},
		"a mistake":  {limits: retention.Periods{Doubts: map[string]string{"a": "line 2"}}, want: map[string]bool{"a": true}},
		"no file":    {err: errors.New("missing"), want: map[string]bool{"a": true, "free": true, "other": true}},
	} {
		for _, tenant := range []string{"a", "free", "other"} {
			start, _ := clusterv1.TenantSpan(tenant)
			if _, limited := sizeLimited(c.limits, c.err)(start); limited != c.want[tenant] {
				t.Errorf("%s: got %t for %s", name, limited, tenant)
			}
		}
	}
}
