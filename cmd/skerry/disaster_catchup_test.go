package main

import (
	"context"
	"encoding/json"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/bench/local/addresstest"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// storage returns the flags for the site's bucket.
func (s *site) storage() []string { return []string{"-storage.filesystem.dir", s.path("bucket")} }

func (s *site) takingOver(args ...string) []string {
	return slices.Concat(args, []string{"-take-over"}, s.storage())
}

// startRouter starts a router without a node.
func (s *site) startRouter() *process {
	router := newRouter(s.t, 20, strings.Split(s.addresses(), ",")...)
	router.start()
	router.awaitReady()
	return router
}

// wantIncomplete checks whether status, queries, /readyz and the metric of a process warn of incomplete results.
func (s *site) wantIncomplete(p *process, want bool) {
	s.t.Helper()
	soon(s.t, "the metric says whether results are incomplete", func() bool {
		_, text := (&serverProcess{t: s.t, http: "http://" + p.http}).get("/metrics")
		return strings.Contains(text, "\nskerry_index_incomplete 1\n") == want
	})
	other := *s
	other.addr = p.grpc
	_, ready := p.readyz()
	for _, said := range []string{other.says(0, "", "status"), other.says(0, "", "query", "{}", "-tenant", "a"), ready} {
		if strings.Contains(said, "results are incomplete") != want {
			s.t.Errorf("want a warning of incomplete results: %t, got:\n%s", want, said)
		}
	}
}

// lookupsOnly simulates a proxy that forwards only Pyroscope's API.
type lookupsOnly struct {
	metastorev1.UnimplementedIndexServiceServer
	index metastorev1.IndexServiceClient
}

func (p lookupsOnly) GetBlockMetadata(ctx context.Context, request *metastorev1.GetBlockMetadataRequest) (*metastorev1.GetBlockMetadataResponse, error) {
	var trailer metadata.MD
	response, err := p.index.GetBlockMetadata(ctx, request, grpc.Trailer(&trailer))
	_ = grpc.SetTrailer(ctx, trailer)
	return response, err
}

// wantRebuildToFail checks that a rebuild fails for callers that cannot complete the open restore.
func (s *site) wantRebuildToFail(rebuild []string) {
	s.t.Helper()
	listener, proxy := must(net.Listen("tcp", "127.0.0.1:0")), grpc.NewServer()
	metastorev1.RegisterIndexServiceServer(proxy, lookupsOnly{index: s.s.IndexServiceClient})
	go func() { _ = proxy.Serve(listener) }()
	defer proxy.Stop()
	wantExit(s.t, 1, "reconciling with the bucket needs the admin API; nothing was changed", append(rebuild, "-addr", listener.Addr().String())...)

	must(0, os.WriteFile(s.path("access.yaml"), []byte("anonymous: [read, write]\n"), 0o600))
	guarded := newRouter(s.t, 21, s.nodes[0].node)
	guarded.grpc, guarded.http = addresstest.Free(s.t, "127.0.0.1"), addresstest.Free(s.t, "127.0.0.1") // roles without TLS are allowed only on loopback
	guarded.args = append(guarded.args, "-grpc.address", guarded.grpc, "-http.address", guarded.http, "-auth.file", s.path("access.yaml"))
	guarded.start()
	defer guarded.kill()
	guarded.awaitReady()
	wantExit(s.t, 1, "UNAUTHENTICATED", append(rebuild, "-addr", guarded.grpc)...)
}

// printedRebuild returns the rebuild command that a restore has printed, with the storage flags added.
func (s *site) printedRebuild(said string) []string {
	s.t.Helper()
	printed := regexp.MustCompile(`(?m)^ +skerry (rebuild -since \S+) -config.file FILE -addr HOST:PORT$`).FindStringSubmatch(said)
	if printed == nil {
		s.t.Fatalf("no rebuild is printed:\n%s", said)
	}
	return slices.Clip(append(strings.Fields(printed[1]), s.storage()...))
}

// wantOneServerToTakeOver restores a backup for skerry serve, with a copy of the bucket.
func (s *site) wantOneServerToTakeOver(old string) {
	s.t.Helper()
	other := *s
	other.dir = s.t.TempDir()
	must(0, os.CopyFS(other.path("bucket"), os.DirFS(s.path("bucket"))))
	other.bucket = must(objects.OpenFolder(other.path("bucket")))
	wantExit(s.t, 0, "(?s)compaction is running.*is ready; start the server with: skerry serve -data-dir .+",
		other.takingOver("restore", "-from", s.path("backups"), "-data-dir", other.path("data"), "-supersede", old)...)
	server := newNode(s.t, other.path("data"), 30, append(other.storage(), "-metastore.index.cleanup-interval", "0")...)
	server.args[0] = "serve"
	server.start()
	defer server.kill()
	other.ask(server.grpc)
	other.wantAll()
	other.wantSuccessorOf(old)
}

func (s *site) wantSuccessorOf(old string) {
	s.t.Helper()
	if cluster := s.layout().GetCluster(); !cluster.Supersedes(old) || !cluster.TakenOver() || cluster.GetRestoration().Open() {
		s.t.Errorf("want a successor of %s that has taken over and caught up: %v", old, cluster)
	}
}

// wantLeftoversDeleted runs the command that creates tombstones for leftovers, and then deletes their objects as workers would.
func (s *site) wantLeftoversDeleted() {
	s.t.Helper()
	check := slices.Concat([]string{"check", "objects", "-delete-leftovers", "-min-age", "0"}, s.storage())
	tombstoned := func() (names []string) {
		for _, group := range answered(s, s.s.admin.ListTombstones, &adminv1.ListTombstonesRequest{Limit: 10_000}).GetGroups() {
			for _, info := range group.GetList().GetTombstones() {
				blocks := info.GetTombstone().GetBlocks()
				for _, id := range blocks.GetBlocks() {
					names = append(names, blockobject.Of(blocks.GetTenant(), blocks.GetShard(), blocks.GetCompactionLevel(), must(metastorev1.ParseID(id))).Name())
				}
			}
		}
		return names
	}
	s.says(2, "check with -dry-run first", check...)
	s.says(0, `\d\d leftovers .* can be deleted`, append(check, "-dry-run")...)
	s.says(0, `\d\d leftovers .* can be deleted`, append(check, "-dry-run")...) // the first dry run changed nothing
	s.says(1, `problems found: \d\d+ leftover`, slices.Concat([]string{"check", "objects", "-leftovers", "-min-age", "0"}, s.storage())...)
	s.says(0, "got tombstones|no leftovers", append(check, "-confirm", "remove")...)
	var report struct{ Verdicts map[string]int }
	soon(s.t, "only indexed objects are left", func() bool {
		for _, name := range tombstoned() {
			_ = s.bucket.Delete(s.t.Context(), name) // the object may already be deleted
		}
		report.Verdicts = nil
		must(0, json.Unmarshal([]byte(s.says(0, "", append(check, "-dry-run", "-o", "json")...)), &report))
		return len(report.Verdicts) == 1 && report.Verdicts["indexed"] > 0
	})
	s.wantAll()
}
