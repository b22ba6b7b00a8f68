package main

import (
	"os"
	"strings"
	"testing"
)

func TestConfigCheckOfOtherFiles(t *testing.T) {
	config, other := t.TempDir()+"/config", t.TempDir()+"/other"
	settings := "{data-dir: " + t.TempDir() + ", storage.backend: none, metastore: {max_compaction_level: 3, fsm_version: {max_version: 1}}}"
	if err := os.WriteFile(config, []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}
	// Without a flag, the file is given in place of the config file.
	for _, c := range []struct{ content, flag, want string }{
		{"# limits\noverrides:\n  a: {retention_period: 1d}\n", "", "are valid"},
		{"x-gold: &gold\n  retention_period: 1y\noverrides:\n  a: *gold\n", "", "are valid"},
		{"overrides:\n  a: {retention_period: 1 month}\n", "", "line 2"},
		{"overrides:\n  a:\n", "", "half written"},
		{`{"tokens": []}`, "", "-auth.file FILE"},
		{"-----BEGIN CERTIFICATE-----\nAAAA\n", "", "-tls.cert-file CERT"},
		{"[default]\naws_access_key_id = a\n", "", "credentials-file FILE"},
		{"0123456789abcdef0123456789abcdef\n", "", "-auth.token-file FILE"},
		{"replicas: 3\noverrides: {}\n", "", "helm template"},
		{"overrides:\n  a: {}\n", "-runtime-config.file", "accepts these settings"},
		{"overrides:\n  a:\n", "-runtime-config.file", "half written"},
		{"", "", "the file is empty"},
		{"", "-auth.file", "is empty"},
	} {
		if err := os.WriteFile(other, []byte(c.content), 0o600); err != nil {
			t.Fatal(err)
		}
		args := []string{"config", "check", other}
		if c.flag != "" {
			args = []string{"config", "check", config, "--", c.flag, other}
		}
		got, code := allOutput(t.Context(), args...)
		if !strings.Contains(got, c.want) || (code == exitOK) != (c.want == "are valid" || strings.HasPrefix(c.want, "accepts")) {
			t.Errorf("%q: exit %d, want %q in: %s", c.content, code, c.want, got)
		}
	}
}

func TestConfigCheckOfEmptyFile(t *testing.T) {
	file := t.TempDir() + "/empty"
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	got, code := allOutput(t.Context(), "config", "check", file, "--", "-data-dir", t.TempDir(), "-storage.backend=none")
	if code != exitOK || !strings.Contains(got, "the file is empty") {
		t.Errorf("exit %d: %s", code, got)
	}
}
