package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Each case is a mistake that puts a secret where an error message would quote it. None starts a server or makes a request.
func TestErrorsDoNotRepeatSecrets(t *testing.T) {
	const secret, flag = "Hush0Hush0", "-storage.s3.secret-access-key"
	file := func(content string) []string {
		path := filepath.Join(t.TempDir(), "skerry.yaml")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return []string{"config", "check", path}
	}
	serve := func(args ...string) []string { return append([]string{"serve", "-print-config"}, args...) }
	for name, args := range map[string][]string{
		"a flag before it lost its value": serve("-storage.s3.access-key-id", flag, secret),
		"taken as another flag's value":   serve("-groups", flag+"="+secret),
		"a space after the equals sign":   serve(flag+"=", secret),
		"flag and value in one argument":  serve(flag + " " + secret + "=="),
		"three dashes":                    serve("--" + flag + "=" + secret),
		"a typographic dash":              serve("–" + flag[1:] + "=" + secret),
		"spaces without quotes":           serve("-storage.swift.password", "two", secret),
		"before the command":              {flag + "=" + secret, "serve"},
		"in an endpoint":                  serve("-storage.backend", "s3", "-storage.s3.endpoint", "key:"+secret+"/x@127.0.0.1:1"),
		"in a backup location":            {"settings", "set", "backup-to=azure://b/c?spr=https,http&sig=" + secret},
		"in a settings file":              file("backup-to: azure://b/c?spr=https,http&sig=" + secret + "\n"),
		"in an address":                   {"status", "-addr", "user:" + secret + "@127.0.0.1:1"},
		"a token in place of its file":    {"status", "-addr", "127.0.0.1:1", "-token-file", strings.Repeat(secret, 4)},
		"no space after the colon":        file("storage: {s3: {secret_access_key:" + secret + "}}\n"),
		"a continued line":                file("groups: 1\n  password:" + secret + "\n"),
		"read as an alias":                file("storage.swift.password: *" + secret + "\n"),
		"a key in place of its file":      {"status", "-addr", "127.0.0.1:1", "-tls-ca", "-----BEGIN PRIVATE KEY-----\n" + secret},
	} {
		if got, code := allOutput(t.Context(), args...); code == exitOK || strings.Contains(got, secret) {
			t.Errorf("%s: exit %d: %s", name, code, got)
		}
	}
}
