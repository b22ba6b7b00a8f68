package main

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/proto/selector"
)

// A tenant has 16 shards, each with ten blocks of its own service.
func TestServePrunesByHint(t *testing.T) {
	s, now := startServe(t, t.TempDir()), time.Now()
	for n := range 160 {
		at := now.Add(-time.Duration(1+n/16) * time.Hour)
		millis := at.UnixMilli()
		err := s.add(&metastorev1.BlockMeta{
			Id: ulid.MustNewDefault(at).String(), Tenant: 1, Shard: uint32(1 + n%16), CompactionLevel: 3,
			MinTime: millis, MaxTime: millis,
			StringTable: []string{
				"", "shop", selector.ServiceLabel, fmt.Sprint("service-", n%16), selector.IndexLabel, selector.IndexValue,
			},
			Datasets: []*metastorev1.Dataset{
				{Tenant: 1, Name: 3, MinTime: millis, MaxTime: millis, Labels: []int32{1, 2, 3}},
				{Tenant: 1, Format: 1, MinTime: millis, MaxTime: millis, Labels: []int32{1, 4, 5}},
			},
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, test := range []struct {
		query, service string
		blocks         int
	}{
		{selector.Indexes, "", 160},
		{selector.Indexes, "service-3", 10},
		{selector.Indexes, "nowhere", 0},
		{`{service_name="service-4"}`, "service-3", 10}, // A hint is no filter.
	} {
		request := selector.FrontendRequest([]string{"shop"}, 0, now.UnixMilli(), test.service)
		request.Query = test.query
		response, err := s.QueryMetadata(t.Context(), request)
		if err != nil || len(response.GetBlocks()) != test.blocks {
			t.Errorf("%+v: got %d blocks: %v", test, len(response.GetBlocks()), err)
		}
	}

	// The command lists what its selector matches, and explains the request that Pyroscope would send.
	for text, want := range map[string]struct{ listed, returned int }{
		`{service_name="service-3"}`: {10, 10}, `{service_name=~"service-3"}`: {10, 160},
	} {
		output, err := exec.Command("skerry", "query", text, "-tenant", "shop", "-from", "-1d", "-explain",
			"-addr", s.conn.Target()).Output()
		cost := fmt.Sprintf("decoded, %d returned", want.returned)
		if err != nil || strings.Count(string(output), " shop ") != want.listed || !strings.Contains(string(output), cost) {
			t.Errorf("%s: want %+v: %v: %s", text, want, err, output)
		}
	}
	output, err := exec.Command("skerry", "query", "{", "-tenant", "shop", "-explain", "-addr", s.conn.Target()).CombinedOutput()
	if err == nil || strings.Contains(string(output), "returned") {
		t.Errorf("an invalid selector was explained: %v: %s", err, output)
	}
}
