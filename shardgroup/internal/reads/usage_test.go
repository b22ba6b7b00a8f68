package reads

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/common/expfmt"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

func TestWhoReadsMost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		core, logs := observer.New(zap.InfoLevel)
		u := newReadUsage(zap.New(core))
		for i := range 2 * usageMost { // more tenants than are tracked, to check that memory stays bounded
			u.took(readKind{fmt.Sprint("tenant ", i), "blocks"}, time.Microsecond)
			if i == 100 {
				u.took(readKind{"acme", "labels"}, 30*time.Second)
			}
			if i == usageMost+100 { // A heavy reader that comes late must displace light ones.
				u.took(readKind{"acme", "blocks"}, 12*time.Second)
			}
		}
		u.refused()
		if r := u.report(); r.GetTenant() != "" || testutil.CollectAndCount(u) != 0 {
			t.Errorf("got %v before the first minute was over", r)
		}
		time.Sleep(usagePeriod)
		if r := u.report(); r.GetTenant() != "acme" || r.GetKind() != "labels" || r.GetMillicores() != 500 || r.GetMillicoresAll() != 700 || r.GetRefused() != 1 {
			t.Errorf("got %v", r)
		}
		if n := len(u.was.of); n < usageMost/2 || n > usageMost {
			t.Errorf("%d tenants were told apart, want %d to %d", n, usageMost/2, usageMost)
		}
		got, err := testutil.CollectAndFormat(u, expfmt.TypeTextPlain, "skerry_node_busiest_reads_processors")
		for _, want := range []string{`{kind="labels",tenant="acme"} 0.5`, `{kind="blocks",tenant="acme"} 0.2`} {
			if err != nil || !strings.Contains(string(got), want) || strings.Count(string(got), "\n") != 2+usageShown {
				t.Errorf("want %s, got %s, %v", want, got, err)
			}
		}
		if all := logs.FilterField(zap.String("most_tenant", "acme")).Len(); all != 1 || logs.Len() != 1 {
			t.Errorf("%d lines, of which %d name the tenant", logs.Len(), all)
		}
		time.Sleep(2 * usagePeriod)
		if r := u.report(); r.GetMillicoresAll() != 0 || r.GetRefused() != 0 {
			t.Errorf("got %v after two quiet minutes", r)
		}
	})
}
