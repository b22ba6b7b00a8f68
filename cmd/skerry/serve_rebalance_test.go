package main

import (
	"fmt"
	"testing"
)

// A plan names the tenants that it moves.
func TestServePlanNamesTenants(t *testing.T) {
	s := startServe(t, t.TempDir(), "-groups", "4")
	for i := range 8 {
		tenant := fmt.Sprint("tenant-", i)
		s.addInOrder(history(tenant, 1, 30))
		s.says("tenants move "+tenant+" -to 2 -wait", "")
	}
	s.says("rebalance plan", `; largest tenants: tenant-\d`)
	s.stop()
}
