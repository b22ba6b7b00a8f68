package main

import (
	"encoding/csv"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

func TestServeUsage(t *testing.T) {
	const gib = 1 << 30
	s, now := startServe(t, t.TempDir(), "-storage.filesystem.dir", t.TempDir(), "-object-check.interval", "0"), time.Now().UTC()
	earlier := now.Add(-72 * time.Hour)
	add := func(tenant string, at time.Time, size uint64) {
		t.Helper()
		err := s.add(&metastorev1.BlockMeta{
			FormatVersion: 1, Id: ulid.MustNewDefault(at).String(), Tenant: 1, Shard: 1, CompactionLevel: 3, Size: size,
			MinTime: at.UnixMilli(), MaxTime: at.UnixMilli(), StringTable: []string{"", tenant, "=cart"},
			Datasets: []*metastorev1.Dataset{{Tenant: 1, Name: 2, MinTime: at.UnixMilli(), MaxTime: at.UnixMilli(), Size: size / 4 * 3}},
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	add("old", earlier, 8*gib)
	add("old", now, gib)
	add("new", now, 4*gib)
	command := func(line string, code int) (out, screen string) {
		t.Helper()
		var o, e strings.Builder
		std := cli.Streams{Out: &o, Err: &e, Env: noEnv}
		if got := run(t.Context(), std, append(strings.Fields(line), "-addr", s.conn.Target())); got != code {
			t.Errorf("%s: exit code %d, want %d\n%s", line, got, code, &e)
		}
		return o.String(), e.String()
	}
	for line, want := range map[string]string{
		"usage -by service -tenant new -o csv -price 2": "TENANT,SERVICE,BLOCKS,SIZE,LAST DAY,COST/MONTH\n" +
			"new,'=cart,1,3221225472,3221225472,6.000000\nnew,,1,1073741824,1073741824,2.000000\n",
		"usage -by day -o csv": fmt.Sprintf("DAY,BLOCKS,SIZE,CUMULATIVE\n%s,1,8589934592,8589934592\n%s,2,5368709120,13958643712\n",
			earlier.Format(time.DateOnly), now.Format(time.DateOnly)),
	} {
		if got, _ := command(line, 0); got != want {
			t.Errorf("%s prints\n%s\nwant\n%s", line, got, want)
		}
	}
	// A GiB in the last 18 to 24 hours is 31 to 41 GiB in a period of 31 days.
	for line, want := range map[string]string{
		"usage -price 0.5": `TENANT  BLOCKS  SIZE     LAST DAY  COST/MONTH  SETTLES AT  SETTLED COST\n` +
			`old     2       9.0 GiB  1.0 GiB   4.5000      (3[1-9]|4[01])\.\d GiB    (1[5-9]|20)\.\d{4}\n` +
			`new     1       4.0 GiB  4.0 GiB   2.0000      unknown     -\n\n` +
			`total: 13.0 GiB in 3 blocks, 5.0 GiB in the last day, costing 6.5000 USD a month\n` +
			`settles at: \S+ GiB, costing \S+ USD a month, without 1 tenant whose size grows or is unknown\n` +
			`requests: not known yet: the leader of group 2 has counted for less than two minutes\n`,
		"usage -sort growth -o csv": `TENANT,BLOCKS,SIZE,LAST DAY,SETTLES AT\n` +
			`new,1,4294967296,4294967296,unknown\nold,2,9663676416,1073741824,\d{11}\n`,
	} {
		if got, _ := command(line, 0); !regexp.MustCompile("^" + want + "$").MatchString(got) {
			t.Errorf("%s prints\n%s\nwant\n%s", line, got, want)
		}
	}
	var document struct {
		Total struct{ Blocks, Bytes uint64 }
	}
	if out, _ := command("usage -by service -o json", 0); json.Unmarshal([]byte(out), &document) != nil ||
		document.Total.Blocks != 3 || document.Total.Bytes != 13*gib {
		t.Errorf("the total is wrong:\n%s", out)
	}
	if out, _ := command("tenants -stats -o csv", 0); !strings.HasSuffix(out, ",2,9663676416\n") {
		t.Errorf("the sizes are wrong:\n%s", out)
	}
	for _, price := range []string{"", "$1", "0,02", "-1", "-0", "NaN", "Inf", "1e400"} {
		if out, screen := command("usage -price="+price, 2); out != "" || !strings.Contains(screen, "such as 0.023") {
			t.Errorf("the price %q gives %s%s", price, out, screen)
		}
	}
	command("usage -tenant=", 2)
	if out, screen := command("usage -tenant nobody", 1); out != "" || !strings.Contains(screen, `tenant "nobody" is unknown`) {
		t.Errorf("an unknown tenant gives %s%s", out, screen)
	}

	// Standard output has nothing but the table, and an empty table has its header.
	for _, line := range []string{
		"query {} -tenant nobody", "labels a,b -tenant old", "nodes", "groups", "ranges", "operations", "settings", "upgrade status", "check replicas -last",
		"compaction jobs", "tombstones list", "dlq list",
	} {
		out, _ := command(line+" -o csv", 0)
		if records, err := csv.NewReader(strings.NewReader(out)).ReadAll(); err != nil || len(records) == 0 || len(records[0]) < 2 {
			t.Errorf("%s does not print CSV (%v):\n%s", line, err, out)
		}
	}

	for i := range 25 {
		add(fmt.Sprint("small-", i), now, 100)
	}
	metrics := ""
	for deadline := time.Now().Add(2 * time.Minute); !strings.Contains(metrics, `skerry_tenant_stored_bytes{tenant="old"} 9.663676416e+09`); {
		if time.Now().After(deadline) {
			t.Fatal("the largest tenant is not in the metrics")
		}
		_, metrics = s.get("/metrics") // A scrape waits briefly for the count.
	}
	if series := strings.Count(metrics, "skerry_tenant_stored_bytes{"); series != 20 {
		t.Errorf("%d tenants are in the metrics, want 20", series)
	}
}
