package config

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/internal/textfile/textfiletest"
)

func environment(pairs ...string) func(string) (string, bool) {
	values := map[string]string{}
	for i := 0; i < len(pairs); i += 2 {
		values[pairs[i]] = pairs[i+1]
	}
	return func(name string) (string, bool) {
		value, ok := values[name]
		return value, ok
	}
}

func writeFile(t *testing.T, content string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "skerry.yaml")
	if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

func with(change func(*Server)) Server {
	s := Default(CommandServe)
	change(&s)
	return s
}

func TestDefaultsAreValid(t *testing.T) {
	got, err := Parse(CommandServe, nil, environment(), io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(Default(CommandServe), got); diff != "" {
		t.Error(diff)
	}
}

func TestPrecedence(t *testing.T) {
	for _, c := range []struct {
		name, file string
		args       []string
		want       Server
	}{
		{"flag, one dash and two", "", []string{"-groups", "8", "--grpc.address=:1"},
			with(func(s *Server) { s.Groups, s.GRPCAddress = 8, ":1" })},
		{"file, nested", "grpc:\n  address: :1\nraft:\n  rtt: 20ms\n  address: h:2\n", nil,
			with(func(s *Server) { s.GRPCAddress, s.RaftRTT, s.RaftAddress = ":1", 20*time.Millisecond, "h:2" })},
		{"file, dotted", "grpc.address: :1\nstore: {cache-bytes: 1GiB}\nstore.memtable-bytes: 33554432\n", nil,
			with(func(s *Server) { s.GRPCAddress, s.CacheBytes, s.MemtableBytes = ":1", 1<<30, 32<<20 })},
		{"as people write", "log: {level: WARN, format: JSON}\nadaptive-placement.enabled: True\nstore.cache-bytes: 1Gi\n", []string{"-store.memtable-bytes", "64mi"},
			with(func(s *Server) {
				s.LogLevel, s.LogFormat, s.Spread.Enabled, s.CacheBytes, s.MemtableBytes = "warn", "json", "true", 1<<30, 64<<20
			})},
		{"flag over file over default", "groups: 7\nlog: {level: warn}\n", []string{"-groups=9"},
			with(func(s *Server) { s.Groups, s.LogLevel = 9, "warn" })},
		{"flag of the default's value over file", "groups: 7\n", []string{"-groups=4"}, with(func(*Server) {})},
		{"environment", "data-dir: ${HOME}/skerry\ngroups: ${GROUPS:6}\nstorage.filesystem.dir: $${x}$$\nlog.level: ${LEVEL:}${B}\n", nil,
			with(func(s *Server) { s.DataDir, s.Groups, s.ObjectsDir, s.LogLevel = "/h/skerry", 6, "${x}$$", "debug" })},
		{"defaults as in a shell", "storage.prefix: ${NOPE:=team}/${B:=x}\ndata-dir: ${NOPE:-${HOME}/a}/${B:-${NOPE}}\nzone: ${B:?name one}\n", nil,
			with(func(s *Server) { s.Prefix, s.DataDir, s.Zone = "team/debug", "/h/a/debug", "debug" })},
		{"a list of files", "runtime_config:\n  file:\n  - /a.yaml\n  - ${HOME}/b.yaml\n", nil,
			with(func(s *Server) { s.Retention.OverridesFile = "/a.yaml,/h/b.yaml" })},
		{"odd characters that are meant", "# a\u00a0comment\ndata-dir: \"./~/a\u00a0b\"\ngroups:\t5\n", nil,
			with(func(s *Server) { s.DataDir, s.Groups = "./~/a\u00a0b", 5 })},
		{"empty file", "", []string{"-groups", "2"}, with(func(s *Server) { s.Groups = 2 })},
		{"only comments", "# nothing\n", nil, with(func(*Server) {})},
		{"empty section", "grpc:\nlog:\n  level: error\n", nil, with(func(s *Server) { s.LogLevel = "error" })},
	} {
		t.Run(c.name, func(t *testing.T) {
			args := append([]string{"-config.file", writeFile(t, c.file)}, c.args...)
			got, err := Parse(CommandServe, args, environment("HOME", "/h", "B", "debug"), io.Discard)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(c.want, got); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestFileFaults(t *testing.T) {
	for _, c := range []struct {
		name, file string
		want       []string
	}{
		{"unknown keys", "groups: 4\ngruops: 4\ngrpc:\n  adress: :1\n", []string{`line 2: unknown key "gruops"`, `line 4: unknown key "grpc.adress"`}},
		{"flags that are no settings", "config.file: x\n", []string{`line 1: unknown key "config.file"`}},
		{"given twice", "grpc.address: :1\ngrpc:\n  address: :2\n", []string{"line 3: grpc.address was already given on line 1"}},
		{"bad values", "groups: many\nraft:\n  rtt: 50\nstore.cache-bytes: 1XB\n", []string{`line 1: groups is "many": want a whole number`,
			`line 3: raft.rtt is "50": want a duration`, `line 4: store.cache-bytes is "1XB": want bytes`}},
		{"not a value", "groups: [1]\nlog:\n  level: {a: b}\n  format:\n",
			[]string{"line 1: groups: want one value", "line 3: log.level: want one value", "line 4: log.format: want one value"}},
		{"aliases without end", "log: &a {<<: [*a, *a]}\n", []string{"more than 10000 keys"}},
		{"not a map", "- groups\n", []string{"line 1: the file is not a map"}},
		{"section is no map", "grpc: :1\n", []string{"line 1: grpc is not a map"}},
		{"two documents", "groups: 1\n---\ngroups: 2\n", []string{"line 2: the file has a second YAML document"}},
		{"not YAML", "groups: 'x\n", []string{"yaml:"}},
		{"unset variable", "log:\n  level: ${NOPE}\n", []string{"line 2: log.level: environment variable NOPE is not set"}},
		{"bad variables", "storage.filesystem.dir: ${A-B}\ndata-dir: ${X\n",
			[]string{`line 1: storage.filesystem.dir: ${A-B}: "A-B" is not a valid name`, "line 2: data-dir: ${ has no closing }"}},
		{"other forms of variables", "zone: ${A:?name the rack}\ndata-dir: ${A:+x}\n",
			[]string{"line 1: zone: environment variable A is not set, or empty: name the rack", "line 2: data-dir: ${A:+x}: the form with :+"}},
		{"a list of maps", "runtime-config.file:\n- a\n- b: c\n", []string{"the item on line 3: want one value"}},
		{"home", "gruops: 1\ndata-dir: ~/a\nruntime-config.file: [/a, ~/b]\n", []string{`data-dir is "~/a": ~ is not expanded`, `file is "/a,~/b": ~ is not`}},
		{"below a section without effect", "server:\n  log_level: info\n  limits:\n    retention_period: 1y\nquerier:\n  a:\n    retention-period: 1y\n",
			[]string{"line 3: limits is indented below server, where it has no effect: it belongs at the top level", "line 7: retention-period is indented"}},
		{"below a sibling without effect", "metastore:\n  raft:\n    index: {cleanup_interval: 0s}\n", []string{"line 3: index is", "directly below metastore"}},
		{"below a section that is read", "log:\n  storage:\n    backend: s3\n", []string{`line 2: unknown key "log.storage"`, "storage belongs at the top level"}},
		{"not indented", "storage:\ns3:\n  region: a\n", []string{`line 2: unknown key "s3" (check its indentation: s3 belongs below storage)`}},
		{"Markdown", "```yaml\ngroups: 1\n```\n", []string{"line 1 is a Markdown code fence"}},
		{"tab", "groups: 1\nlog:\n\tlevel: warn\n", []string{"line 3 is indented with a tab"}},
		{"indented with no-break spaces", "log:\n\u00a0\u00a0level: warn\n", []string{"line 2 has a no-break space (U+00A0)"}},
		{"no-break space after a colon", "groups: 1\nzone:\u00a0a\nlog.level: warn\n", []string{"line 2 has a no-break space"}},
		{"odd characters in values", "data-dir: /a\u00a0\nstorage.prefix: a\u200b\naudit.file: “a”\n",
			[]string{"line 1: data-dir: the value has a no-break", "line 2: storage.prefix: the value has an invisible", "line 3: audit.file: the value starts with"}},
		{"faults of both kinds", "gruops: 1\ngroups: 0\n", []string{"unknown key", `groups is "0": want 1 to 1024`}},
	} {
		t.Run(c.name, func(t *testing.T) {
			name := writeFile(t, c.file)
			_, err := Parse(CommandServe, []string{"-config.file", name}, environment(), io.Discard)
			var usage *flags.UsageError
			if !errors.As(err, &usage) {
				t.Fatalf("got %v, want a usage error", err)
			}
			for _, want := range append(c.want, name) {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("%v\nlacks %q", err, want)
				}
			}
			if strings.Contains(err.Error(), "\n") {
				t.Errorf("more than one line: %q", err)
			}
		})
	}
}

func TestJoinMayBeAList(t *testing.T) {
	for _, file := range []string{"join: a:1, b:2", "join: [a:1, '${B}']", "join:\n  - a:1\n  - ${B}\n"} {
		got, err := Parse(CommandRouter, []string{"-config.file", writeFile(t, file)}, environment("B", "b:2"), io.Discard)
		if err != nil || !cmp.Equal(got.Join, []string{"a:1", "b:2"}) {
			t.Errorf("%q: got %q, %v", file, got.Join, err)
		}
	}
}

func TestFileAsPeopleSaveIt(t *testing.T) {
	for name, content := range textfiletest.Saved("data-dir: /Zoë\ngroups: 7\n") {
		got, err := Parse(CommandServe, []string{"-config.file", writeFile(t, content)}, environment(), io.Discard)
		if err != nil || got.DataDir != "/Zoë" || got.Groups != 7 {
			t.Errorf("%s: got %q, %d, %v", name, got.DataDir, got.Groups, err)
		}
	}
	_, err := Parse(CommandServe, []string{"-config.file", writeFile(t, "groups: 7\ndata-dir: /Zo\xeb\n")}, environment(), io.Discard)
	if err == nil || !strings.Contains(err.Error(), "line 2 is not in UTF-8: save") {
		t.Errorf("in an older encoding: got %v", err)
	}
}

func TestFileThatCannotBeRead(t *testing.T) {
	large := writeFile(t, strings.Repeat("#", fileBytesMax+1))
	for name, want := range map[string]string{
		filepath.Join(t.TempDir(), "none.yaml"): "no such file",
		large:                                   "has more than 1048576 bytes",
	} {
		_, err := Parse(CommandServe, []string{"-config.file", name}, environment(), io.Discard)
		var usage *flags.UsageError
		if err == nil || errors.As(err, &usage) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q that is not about usage", err, want)
		}
	}
}

func TestCommandLineFaults(t *testing.T) {
	for args, want := range map[string]string{
		"extra":     `unexpected argument "extra"`,
		"-nope":     "not defined: -nope",
		"-groups x": "want a whole number",
		"-groups":   "needs an argument",
		"-raft.address :0 -raft.advertise-address a:1": "want a port from 1 to 65535",
		"-audit.file a -data-dir ./a/":                 "audit.file and data-dir are both",
		"-data-dir=~/a":                                "~ is not expanded",
		"-config.file=~/a":                             `-config.file is "~/a": ~ is not expanded`,
		"-grpc.address :9096":                          "share a port",
		"-admin.address localhost:9097":                "share a port",
		"-log.level loud":                              `log.level is "loud": want one of debug`,
	} {
		_, err := Parse(CommandServe, strings.Fields(args), environment(), io.Discard)
		var usage *flags.UsageError
		if !errors.As(err, &usage) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want a usage error with %q", args, err, want)
		}
	}
}

func TestPrintConfigRoundTrip(t *testing.T) {
	odd := with(func(s *Server) {
		s.DataDir, s.ObjectsDir = "/a b: ${HOME} $${x}", "yes"
		s.GRPCAddress, s.HTTPAddress, s.RaftAddress = "[::1]:0", ":0", "node-1:65535"
		s.Groups, s.StreamGroups = 9, 3
		s.LogLevel, s.LogFormat = "warn", "json"
		s.ShutdownTimeout, s.RaftRTT = 90*time.Second, 7*time.Millisecond
		s.CacheBytes, s.MemtableBytes, s.InflightRequestsMax = 1<<20+1, 3<<20, 12
		s.IndexCacheBytes = 5 << 20
		s.Compaction = Compaction{JobLease: 20 * time.Second, FailuresMax: 0, JobsMax: 7}
		s.Retention = Retention{Period: 36 * time.Hour, Interval: 0, Grace: time.Minute, OverridesFile: "/o.yaml", OverridesReload: 3 * time.Second}
	})
	for name, want := range map[string]Server{"defaults": Default(CommandServe), "odd": odd} {
		t.Run(name, func(t *testing.T) {
			var source strings.Builder
			if err := want.settings().writeYAML(&source); err != nil {
				t.Fatal(err)
			}
			file := writeFile(t, source.String())
			got, err := Parse(CommandServe, []string{"-config.file", file}, environment("HOME", "wrong"), io.Discard)
			if err != nil {
				t.Fatalf("%v in\n%s", err, source.String())
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Error(diff)
			}
			var again strings.Builder
			if _, err := Parse(CommandServe, []string{"-config.file", file, "-print-config"}, environment(), &again); !errors.Is(err, ErrPrinted) {
				t.Fatalf("got %v, want ErrPrinted", err)
			}
			if diff := cmp.Diff(source.String(), again.String()); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestHelpTellsEverySetting(t *testing.T) {
	var help strings.Builder
	if _, err := Parse(CommandServe, []string{"--help"}, environment(), &help); !errors.Is(err, ErrPrinted) {
		t.Fatalf("got %v, want ErrPrinted", err)
	}
	serve := Default(CommandServe)
	for _, s := range serve.settings() {
		want := "  -" + s.name + " " + s.unit + "\n        " + s.doc
		if value := s.value.String(); value != "" && value != "false" {
			want += " (default " + value + ")"
		}
		if unwrap := strings.NewReplacer("\n        ", " ").Replace; !strings.Contains(unwrap(help.String()), unwrap(want)+"\n") {
			t.Errorf("help lacks %q", want)
		}
	}
	for _, want := range []string{"-config.file FILE", "-print-config\n", "automatic: 1GiB", "default 50ms"} {
		if !strings.Contains(help.String(), want) {
			t.Errorf("help lacks %q", want)
		}
	}
}

// Parse is like ParseWithOrigins, but leaves out Server.InForce, so that settings of different origins can be compared.
func Parse(command Command, args []string, env func(string) (string, bool), stdout io.Writer) (Server, error) {
	server, err := ParseWithOrigins(command, args, env, stdout)
	server.InForce = nil
	return server, err
}

func TestUnreadVariables(t *testing.T) {
	const variable = "SKERRY_RETENTION_PERIOD"
	file := func(content string) []string { return []string{"-config.file", writeFile(t, content)} }
	for name, c := range map[string]struct {
		command Command
		args    []string
		value   string
		refused bool
	}{
		"serve":                     {CommandServe, nil, "90d", true},
		"node":                      {CommandNode, nil, "90d", true},
		"the file has a value":      {CommandServe, file("retention-period: 31d"), "90d", true},
		"the file refers to it":     {CommandServe, file("retention-period: ${" + variable + "}"), "90d", false},
		"a default refers to it":    {CommandServe, file("retention-period: ${A:-${" + variable + "}}"), "90d", false},
		"a setting of Pyroscope":    {CommandServe, file("metastore: {address: '${" + variable + "}'}"), "90d", false},
		"the flag is given":         {CommandServe, []string{"-retention-period=90d"}, "90d", false},
		"empty":                     {CommandServe, nil, "", false},
		"a router has no retention": {CommandRouter, []string{"-join=127.0.0.1:1"}, "90d", false},
	} {
		_, err := ParseWithOrigins(c.command, c.args, environment(variable, c.value), io.Discard)
		named := err != nil && strings.Contains(err.Error(), variable+" is not read: unset it, or use -retention-period")
		if (err != nil) != c.refused || named != c.refused {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestCheckNamesAllUnreadVariables(t *testing.T) {
	file := writeFile(t, "groups: 2")
	env := environment("SKERRY_CONFIG_FILE", file, "SKERRY_RETENTION_PERIOD", "90d", "SKERRY_LOG_LEVEL", "debug")
	_, err := Explain(CommandServe, file, nil, env)
	if err == nil || strings.Count(err.Error(), "is not read") != 2 || strings.Contains(err.Error(), "SKERRY_CONFIG_FILE") {
		t.Errorf("want an error about two variables: %v", err)
	}
}
