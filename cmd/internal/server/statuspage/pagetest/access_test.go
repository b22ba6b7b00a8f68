package pagetest

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/bench/local/addresstest"
	"github.com/skerrydb/skerry/cmd/internal/config"
)

var privatePaths = []string{"/events", "/tenants", "/tenant?name=hidden", "/query?tenant=hidden", "/block?id=01J8E68YM0Z2RRKCY9SYGX3054&shard=1", "/settings"}

// TestDetailsStayOnThisMachine tests the invariant details-are-private.
func TestDetailsStayOnThisMachine(t *testing.T) {
	t.Parallel()
	p := start(t, config.CommandServe, "-storage.backend", "s3", "-storage.s3.endpoint", addresstest.Free(t, addresstest.OwnIP()),
		"-storage.s3.bucket-name", "profiles", "-storage.s3.access-key-id", "me", "-storage.s3.secret-access-key", "open-sesame")
	p.add(block("confidential", 2, time.Minute))
	p.await("/compaction", "confidential")
	if _, body := p.get("/settings"); strings.Contains(body, "open-sesame") || !strings.Contains(body, "secret-access-key") {
		t.Error("the settings show a secret, or lack its name")
	}
	for _, stranger := range [][]string{{"Host", "rebound.example:9096"}, {"Host", "127.0.0.1.example"}, {"X-Forwarded-For", "192.0.2.1"}} {
		for _, path := range privatePaths {
			if code, body := p.get(path, stranger...); code != http.StatusForbidden || !strings.Contains(body, "-http.page-details") {
				t.Errorf("%s with %q: %d", path, stranger, code)
			}
		}
		for _, path := range []string{"/", "/cluster", "/compaction"} {
			if code, body := p.get(path, stranger...); code != http.StatusOK || strings.Contains(body, "confidential") {
				t.Errorf("%s with %q: %d\n%s", path, stranger, code, body)
			}
		}
	}
	open := start(t, config.CommandRouter, "-join", p.nodeAddress, "-http.page-details", "everybody")
	open.until("the tenant's name for another host", func() (string, bool) {
		_, body := open.get("/tenants", "Host", "skerry.example")
		return body, strings.Contains(body, "confidential")
	})
}

func TestPagesNeedTheRoleRead(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "access.yaml")
	roles := "tokens:\n"
	for _, role := range []string{"read", "write", "operate"} {
		roles += fmt.Sprintf("- {name: %s, sha256: %x, roles: [%s]}\n", role, sha256.Sum256([]byte("token-to-"+role)), role)
	}
	if err := os.WriteFile(file, []byte(roles), 0o600); err != nil {
		t.Fatal(err)
	}
	p := start(t, config.CommandServe, "-auth.file", file)
	password := func(token string) string { return "Basic " + base64.StdEncoding.EncodeToString([]byte("me:"+token)) }
	p.until("the page for a password", func() (string, bool) {
		_, body := p.get("/settings", "Authorization", password("token-to-read"), "Host", "skerry.example")
		return body, strings.Contains(body, "auth.file")
	})
	for _, path := range append(privatePaths, "/", "/cluster", "/compaction") {
		anonymous, _ := p.get(path)
		wrong, _ := p.get(path, "Authorization", password("a guess"))
		writer, _ := p.get(path, "Authorization", "Bearer token-to-write")
		if anonymous != http.StatusUnauthorized || wrong != http.StatusUnauthorized || writer != http.StatusForbidden {
			t.Errorf("%s: %d without a token, %d with a wrong one, %d with the role write", path, anonymous, wrong, writer)
		}
	}
	if code, _ := p.get("/debug/pprof/", "Authorization", password("token-to-operate")); code != http.StatusUnauthorized {
		t.Errorf("a password opens the profiles: %d", code)
	}
}
