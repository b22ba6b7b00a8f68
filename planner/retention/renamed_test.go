package retention

import (
	"testing"
	"time"
)

// The keys are what Helm makes of the names.
func TestRenamedTenantsKeepTheirData(t *testing.T) {
	for tenant, key := range map[string]string{
		"0042": "34", "0089": "89", "012345678901": "1.2345679e+10", "1_000": "1000", "0x1f": "31", "1.10": "1.1",
		"12e3": "12000", "no": "false", "Y": "true",
	} {
		p := Periods{
			Default: time.Hour, DefaultBytes: 1,
			Overrides: map[string]time.Duration{key: 9 * time.Hour}, Bytes: map[string]uint64{key: 9},
		}
		if p.Of(tenant) != 0 || p.BytesOf(tenant) != 0 {
			t.Errorf("the defaults apply to %s, despite the key %s", tenant, key)
		}
		if p.Of(key) != 9*time.Hour || p.BytesOf(key) != 9 || p.Of("0043") != time.Hour || p.BytesOf("0043") != 1 {
			t.Errorf("the key %s holds other tenants back", key)
		}
		p.Overrides[tenant] = 2 * time.Hour
		if p.Of(tenant) != 2*time.Hour {
			t.Errorf("the override of %s does not apply", tenant)
		}
	}
}
