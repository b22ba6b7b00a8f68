package main

import (
	"context"
	"fmt"
	"math"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/internal/profileids"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/storage/objects"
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

// No worker runs, so all objects stay. The first tenant has data only in a segment.
func TestDeletionHasAPreviewAndAReceipt(t *testing.T) {
	t.Parallel()
	const markup, formula = `<b>"&`, "=1+1"
	s := startServe(t, t.TempDir(), "-groups", "1", "-retention-period", "0", "-tenants.allow-delete")
	w := &objectWorker{t, s, must(objects.OpenFolder(t.TempDir()))}
	add := func(tenant string, level uint32, services ...string) {
		data := map[string]*pushed{}
		for _, service := range services {
			data[service] = &pushed{from: 1, to: 2, ids: []profileids.ID{{1}}}
		}
		must(0, s.add(w.write(tenant, level, ulid.MustNewDefault(time.Now().Add(-time.Minute)).String(), data)))
	}
	add("", 0, markup+"/cart", "shop/cart")
	add("shop", 3, "shop/"+formula, "shop/cart")
	add("shop", 3, "shop/cart")
	run := func(code int, pattern, line string) {
		t.Helper()
		got, said := skerry(t, append(strings.Fields(line), "-addr", s.conn.Target())...)
		if got != code || !regexp.MustCompile("(?ms)"+pattern).MatchString(said) {
			t.Errorf("%s exits with %d, want %d and %s: %s", line, got, code, pattern, said)
		}
	}
	for _, flags := range []string{"-confirm shpo", "-dry-run", "-confirm shpo -until 1s"} {
		run(1, `"shpo" has no data.*-force.*nearest tenant is "shop"`, "tenants delete shpo "+flags)
	}
	run(0, `^\[\]$`, "tenants deletions shpo -o json")
	run(0, "would delete shop: .* in 3 blocks of .*, including 1 shared segment; nothing", "tenants delete shop -dry-run")

	run(0, "deleted shop/", "tenants delete shop -service "+formula+" -confirm shop/"+formula)
	run(0, `^'=1\+1,`, "tenants deletions shop -o csv")
	run(0, `^shop +=1\+1 \(deleted\) `, "usage -by service")
	run(0, `^shop +cart +2 `, "usage -by service")
	for range 2 {
		run(0, "deleted shop: .*skerry tenants deletions shop", "tenants delete shop -confirm shop")
		run(0, `^\(whole tenant\) +20\S+Z +1 +\S+ \S+ +2 +hidden, [a-z ]+ 1 +-?$`, "tenants deletions shop")
	}
	run(0, `tenant "shop" of cluster \S{36}: a receipt does not cover old versions`, "tenants deletions shop")
	run(0, "deleted "+markup, "tenants delete "+markup+" -confirm "+markup)
	run(0, `"segments": 1,\s+"cluster_id": "\S{36}",\s+"tenant": "[^\n]+",\s+"ordered_at": "20\S+",\s+"not_covered"`, "tenants deletions "+markup+" -o json")
	if _, page := s.get("/tenant?name=" + url.QueryEscape(markup)); !regexp.MustCompile(`(?s)whole tenant.*does not cover`).MatchString(page) ||
		strings.Contains(page, markup) {
		t.Errorf("the page lacks the deletion, or has the name as markup: %s", page)
	}
	s.says("compaction pause", "")
	run(1, "compaction is paused", "tenants delete shop -confirm shop -wait")
}

func TestDeletionOfAWindow(t *testing.T) {
	slowtest.Skip(t)
	t.Parallel()
	s := startServe(t, t.TempDir(), "-groups", "1", "-retention-period", "0", "-tenants.allow-delete")
	w := &objectWorker{t, s, must(objects.OpenFolder(t.TempDir()))}
	for second := range int64(4) {
		data := map[string]*pushed{"shop/cart": {from: (second + 1) * 1000, to: (second + 1) * 1000, ids: []profileids.ID{{1}}}}
		must(0, s.add(w.write("shop", 3, ulid.MustNewDefault(time.Now().Add(-time.Minute)).String(), data)))
	}
	run := func(code int, pattern, line string) {
		t.Helper()
		got, said := skerry(t, append(strings.Fields(line), "-addr", s.conn.Target())...)
		if got != code || !regexp.MustCompile("(?ms)"+pattern).MatchString(said) {
			t.Errorf("%s exits with %d, want %d and %s: %s", line, got, code, pattern, said)
		}
	}
	const cart, window = "tenants delete shop -service cart ", "from 1970-01-01T00:00:02.000Z to 1970-01-01T00:00:02.000Z"
	for _, flags := range []string{"-from 2", "-to 2", "-from= -to=", "-from 3 -to 2", "-from 0 -to 0"} {
		run(2, "a window needs .* nothing was deleted", cart+"-confirm shop/cart "+flags)
	}
	run(2, "a window needs -service", "tenants delete shop -confirm shop -from 2 -to 2")
	run(1, `no data of a service "cart" from`, cart+"-confirm shop/cart -from 8 -to 9")
	run(0, "would delete shop/cart "+window+": .* in 1 block of", cart+"-dry-run -from 2 -to 2")
	run(0, "deleted shop/cart "+window, cart+"-confirm shop/cart -from 2 -to 2")
	run(0, "deleted shop/cart from", cart+"-confirm shop/cart -from 4 -to 5 -until 1s")
	run(0, "workers try again", cart+"-retry -from 2 -to 2")
	run(0, "^cart "+window+" .*^cart from 1970-01-01T00:00:04", "tenants deletions shop")
	run(0, `"from": "1970-01-01T00:00:04.000Z",\s+"to": "1970-01-01T00:00:05.000Z"`, "tenants deletions shop -o json")
	if _, page := s.get("/tenant?name=shop"); !strings.Contains(page, window) {
		t.Errorf("the page lacks the window: %s", page)
	}
	var left []int64
	all := &metastorev1.QueryMetadataRequest{TenantId: []string{"shop"}, EndTime: math.MaxInt64, Query: "{}"}
	for _, block := range must(s.QueryMetadata(t.Context(), all)).GetBlocks() {
		left = append(left, block.MinTime)
	}
	if slices.Sort(left); !slices.Equal(left, []int64{1000, 3000}) {
		t.Errorf("the blocks of %v are left", left)
	}
}

// A customer who has left may have only expired objects, which an undo could still bring back.
func TestTenantWithOnlyExpiredDataCanBeDeleted(t *testing.T) {
	slowtest.Skip(t)
	t.Parallel()
	s := startServe(t, t.TempDir(), "-groups", "1", "-retention-period", "1d", "-metastore.index.cleanup-interval", "1s", "-tenants.allow-delete")
	s.addInOrder(history("left", 1, 30)[27:])
	s.says(s.says("retention plan", `^skerry (retention approve .*) -addr`)[1], "left")
	s.await("the removal", func() bool { return s.blocksHeld() == 0 })
	s.says("tenants delete left -confirm left", "deleted left")
}

// deletingGateway passes nothing but the deletion itself.
type deletingGateway struct {
	metastorev1.UnimplementedTenantServiceServer
}

func (deletingGateway) DeleteTenant(context.Context, *metastorev1.DeleteTenantRequest) (*metastorev1.DeleteTenantResponse, error) {
	return &metastorev1.DeleteTenantResponse{}, nil
}

func TestDeletingNeedsNoRightToList(t *testing.T) {
	slowtest.Skip(t)
	t.Parallel()
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error { return status.Error(codes.PermissionDenied, "no") }))
	metastorev1.RegisterTenantServiceServer(server, deletingGateway{})
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()
	code, said := skerry(t, "tenants", "delete", "shop", "-confirm", "shop", "-addr", listener.Addr().String())
	if code != 0 || !strings.Contains(said, "deleted shop") || strings.Contains(said, "was not among") {
		t.Errorf("the deletion exits with %d: %s", code, said)
	}
}

// routerOf080 refuses the fields of a window in DeleteService. Operate would ignore them.
type routerOf080 struct {
	adminv1.UnimplementedAdminServiceServer
}

func (routerOf080) DeleteService(context.Context, *adminv1.DeleteServiceRequest) (*nodev1.ServiceDeletion, error) {
	return nil, status.Error(codes.InvalidArgument, "this release does not know field 7")
}

func TestWindowIsNotSentToAnOlderRelease(t *testing.T) {
	slowtest.Skip(t)
	t.Parallel()
	listener, server := must(net.Listen("tcp", "127.0.0.1:0")), grpc.NewServer()
	adminv1.RegisterAdminServiceServer(server, routerOf080{})
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()
	line := "tenants delete shop -service cart -confirm shop/cart -from 2 -to 3 -until 1s -force -addr " + listener.Addr().String()
	if code, said := skerry(t, strings.Fields(line)...); code != 1 || !strings.Contains(said, "does not know field 7") {
		t.Errorf("the deletion exits with %d: %s", code, said)
	}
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
	s.says("tenants delete gone -confirm gone -force", "gone")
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
	run(2, "needs -service", "delete", tenant, "-confirm", tenant, "-retry")
	run(2, "exclude", "delete", tenant, "-confirm", tenant, "-dry-run", "-wait")
	run(2, "-until is", "delete", tenant, "-confirm", tenant, "-until", "")
	run(0, "would delete "+tenant+":", "delete", tenant, "-confirm", tenant, "-dry-run")
	run(1, "has no data of a service", "delete", tenant, "-service", "typo", "-confirm", tenant+"/typo")
	run(0, "would delete "+name, "delete", tenant, "-service", service, "-confirm", name, "-dry-run")
	run(0, "nor a service", "deletions", tenant)
	if got := services(); !slices.Equal(got, before) {
		t.Errorf("after refusals the services are %v, want %v", got, before)
	}
	run(0, "deleted "+name, "delete", tenant, "-service", service, "-confirm", name)
	if got := services(); !slices.Equal(got, before[1:]) {
		t.Errorf("the services are %v, want %v", got, before[1:])
	}
	run(0, "hidden, ", "deletions", tenant)
	if _, page := s.get("/tenant?name=" + tenant); !strings.Contains(page, "hidden, ") {
		t.Errorf("the tenant's page shows no progress: %s", page)
	}
}
