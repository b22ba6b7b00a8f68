package config

import (
	"strings"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/security/redact"
)

// Package redact detects secrets by their names, so it must recognise the name of each secret setting.
func TestEverySecretIsRedacted(t *testing.T) {
	server, secrets := Default(CommandNode), 0
	for _, s := range server.settings() {
		if _, isSecret := s.value.(*secret); !isSecret {
			continue
		}
		secrets++
		args := []string{"-" + s.name, "hush", "--" + s.name + "=hush", strings.ReplaceAll(s.name, "-", "_") + ":hush"}
		if got := strings.Join(redact.Args(args), " "); strings.Contains(got, "hush") {
			t.Error(got)
		}
	}
	if secrets == 0 {
		t.Error("no setting is secret")
	}
}
