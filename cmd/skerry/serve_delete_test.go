package main

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// A deleted tenant's blocks and datasets disappear from all responses, even after a crash. Other tenants' data stays, and so does
// data that is added after the deletion.
func TestServeDeletesTenants(t *testing.T) {
	dir := t.TempDir()
	s := startServe(t, dir, "-tenants.allow-delete")
	blocks := readBlocks(t, *blockFiles)
	for _, block := range blocks {
		if err := s.add(block); err != nil {
			t.Fatal(err)
		}
	}
	count := func(tenant string) int {
		t.Helper()
		answer, err := s.QueryMetadata(t.Context(), &metastorev1.QueryMetadataRequest{TenantId: []string{tenant}, EndTime: math.MaxInt64, Query: "{}"})
		if err != nil {
			t.Fatal(err)
		}
		return len(answer.GetBlocks())
	}
	const gone, other = "tenant-0", "tenant-1"
	before := count(other)
	if count(gone) == 0 || before == 0 {
		t.Fatal("there is nothing to delete")
	}
	for range 2 { // deleting twice is safe
		if _, err := s.DeleteTenant(t.Context(), &metastorev1.DeleteTenantRequest{TenantId: gone}); err != nil {
			t.Fatal(err)
		}
	}
	check := func() {
		t.Helper()
		if left, others := count(gone), count(other); left != 0 || others != before {
			t.Errorf("%d blocks of the deleted tenant are found, %d of another, which had %d", left, others, before)
		}
		tenants, err := s.GetTenants(t.Context(), &metastorev1.GetTenantsRequest{})
		if err != nil || slices.Contains(tenants.GetTenantIds(), gone) || !slices.Contains(tenants.GetTenantIds(), other) {
			t.Errorf("tenants %v (%v)", tenants.GetTenantIds(), err)
		}
	}
	check()
	s.kill()
	s = startServe(t, dir, "-tenants.allow-delete")
	check()
	for _, block := range blocks { // late adds, as from the dead letter queue
		if err := s.add(block); err != nil {
			t.Fatal(err)
		}
	}
	check()
	deleteOneService(t, s, other)
	s.stop()
}

func TestBlockAddReportsIgnoredBlocks(t *testing.T) {
	s := startServe(t, t.TempDir(), "-groups", "1", "-retention-period", "0", "-tenants.allow-delete")
	write := func(tenant string, created time.Time) (id, file string) {
		id = ulid.MustNewDefault(created).String()
		file = filepath.Join(t.TempDir(), "block.json")
		text := fmt.Sprintf(`{"id":%q,"tenant":1,"shard":1,"compactionLevel":3,"stringTable":["",%q]}`, id, tenant)
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return id, file
	}
	add := func(code int, files []string, texts ...string) {
		t.Helper()
		got, said := skerry(t, append([]string{"block", "add", "-addr", s.conn.Target()}, files...)...)
		if got != code || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(said, text) }) {
			t.Errorf("block add exits with %d, want %d and %q: %s", got, code, texts, said)
		}
	}
	hourAgo := time.Now().Add(-time.Hour)
	removedID, removed := write("other", hourAgo)
	_, listed := write("other", hourAgo)
	add(0, []string{removed, listed, listed}, "added 3 blocks")
	s.says("tenants delete gone -confirm gone", "gone")
	s.says("block remove -confirm remove -delete-object -tenant other -shard 1 "+removedID, "removed")

	oldID, old := write("gone", hourAgo)
	_, later := write("gone", time.Now().Add(time.Minute))
	add(1, []string{old, later, removed, listed}, "added 2 blocks", "1 ignored", "1 failed",
		oldID+": ignored, because its id is older than the deletion of its tenant")
	add(0, []string{removed}, "added 0 blocks", "1 ignored (already compacted or removed)")
}

// deleteOneService checks that only the complete command deletes a service, and that no mistake deletes its tenant.
func deleteOneService(t *testing.T, s *serverProcess, tenant string) {
	services := func() (names []string) {
		request := &metastorev1.QueryMetadataLabelsRequest{TenantId: []string{tenant}, EndTime: math.MaxInt64, Query: `{service_name=~".+"}`}
		request.Labels = []string{"service_name"}
		response, err := s.QueryMetadataLabels(t.Context(), request)
		if err != nil {
			t.Fatal(err)
		}
		for _, set := range response.GetLabels() {
			names = append(names, set.GetLabels()[0].GetValue())
		}
		return names
	}
	before := services()
	service, name := before[0], tenant+"/"+before[0]
	run := func(code int, text string, args ...string) {
		t.Helper()
		if got, said := skerry(t, append(append([]string{"tenants"}, args...), "-addr", s.conn.Target())...); got != code || !strings.Contains(said, text) {
			t.Errorf("%q exits with %d, want %d and %q: %s", args, got, code, text, said)
		}
	}
	run(2, "-service is empty", "delete", tenant, "-service", "", "-confirm", tenant)
	run(2, "-confirm "+name, "delete", tenant, "-service", service, "-confirm", tenant)
	run(2, "-service is missing", "delete", tenant, "-confirm", name)
	run(2, "need -service", "delete", tenant, "-confirm", tenant, "-dry-run")
	run(1, "has no data of a service", "delete", tenant, "-service", "typo", "-confirm", tenant+"/typo")
	run(0, "would delete "+name, "delete", tenant, "-service", service, "-confirm", name, "-dry-run")
	run(0, "no service of", "deletions", tenant)
	if got := services(); !slices.Equal(got, before) {
		t.Errorf("after refusals the services are %v, want %v", got, before)
	}
	run(0, "deleted "+name, "delete", tenant, "-service", service, "-confirm", name)
	if got := services(); !slices.Equal(got, before[1:]) {
		t.Errorf("the services are %v, want %v", got, before[1:])
	}
	run(0, "hidden, rewriting", "deletions", tenant)
	if _, page := s.get("/tenant?name=" + tenant); !strings.Contains(page, "hidden, rewriting") {
		t.Errorf("the tenant's page shows no progress: %s", page)
	}
}
