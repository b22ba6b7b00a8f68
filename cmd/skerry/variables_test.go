package main

import (
	"flag"
	"regexp"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli"
)

// Kubernetes gives each pod variables for every service of its namespace, and the names of the chart's services start
// with the release's name. A flag that spelled such a variable would keep pods from starting.
func TestNoFlagSpellsAVariableOfKubernetes(t *testing.T) {
	ofService := regexp.MustCompile(`_(SERVICE_HOST|SERVICE_PORT(_.+)?|PORT(_\d+_.+)?)$`)
	for _, command := range commands() {
		command.FlagSet().VisitAll(func(f *flag.Flag) {
			if variable := flags.Variable(f.Name); ofService.MatchString(variable) {
				t.Errorf("-%s of %s spells %s", f.Name, command.Name, variable)
			}
		})
	}
}

func TestCommandsRefuseUnreadVariables(t *testing.T) {
	const (
		usual = "SKERRY_PORT SKERRY_SERVICE_HOST SKERRY_ADDR SKERRY_TLS_CA SKERRY_TLS_CERT SKERRY_TLS_KEY " +
			"SKERRY_TLS_SERVER_NAME SKERRY_TOKEN_FILE SKERRY_FAULT_CALL_BUDGET"
		ofServers = "SKERRY_DATA_DIR SKERRY_STORAGE_S3_SECRET_ACCESS_KEY SKERRY_GROUPS"
	)
	for _, c := range []struct{ line, variables, want string }{
		{"serve -print-config", usual, "data-dir: "},
		{"node -print-config", usual, "data-dir: "},
		{"router -print-config -join 127.0.0.1:1", usual, "join: "},
		{"serve -print-config", ofServers, "SKERRY_STORAGE_S3_SECRET_ACCESS_KEY is not read"},
		{"config check /dev/null", "SKERRY_LOG_LEVEL", "SKERRY_LOG_LEVEL is not read"},
		{"recover", "SKERRY_DRY_RUN", "SKERRY_DRY_RUN is not read: unset it, or use -dry-run"},
		{"recover -help", "SKERRY_DRY_RUN", "usage: skerry recover"},
		{"restore", "SKERRY_FROM", "SKERRY_FROM is not read"},
		{"restore -from=", "SKERRY_FROM", "want -from BACKUP"},
		{"restore", usual + " " + ofServers, "want -from BACKUP"},
		{"backup", usual + " " + ofServers, "want -to LOCATION"},
	} {
		env := func(name string) (string, bool) {
			if strings.Contains(" "+c.variables+" ", " "+name+" ") {
				return "hush:1", true
			}
			return "", false
		}
		var out strings.Builder
		run(t.Context(), cli.Streams{Out: &out, Err: &out, Env: env}, strings.Fields(c.line))
		if !strings.Contains(out.String(), c.want) || strings.Contains(out.String(), "hush") {
			t.Errorf("%s with %s: %s; want %q", c.line, c.variables, out.String(), c.want)
		}
	}
}
