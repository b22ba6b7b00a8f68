package build

import (
	"os"
	"runtime/debug"
	"strings"
	"testing"
)

func TestDescribe(t *testing.T) {
	info := &debug.BuildInfo{
		Main:     debug.Module{Version: "v1.2.3"},
		Settings: []debug.BuildSetting{{Key: "vcs.modified", Value: "true"}, {Key: "vcs.revision", Value: "abcdef012"}},
	}
	for want, info := range map[string]*debug.BuildInfo{
		"skerry " + Version + "+abcdef0, revision abcdef012 (modified), go": info,
		// go install MODULE@VERSION records only the module's version.
		"skerry " + Version + "+5bc6933, revision 5bc6933e01ab, go": {Main: debug.Module{Version: "v0.0.0-20260102150405-5bc6933e01ab"}},
		"skerry " + Version + "+9f6c8a2, revision 9f6c8a2e01ab, go": {Main: debug.Module{Version: "v0.1.1-0.20260102150405-9f6c8a2e01ab"}},
		"skerry " + Version + ", revision v0.1.0, go":               {Main: debug.Module{Version: "v0.1.0"}},
		// A build in a checkout records both.
		"skerry " + Version + "+abcdef0, revision abcdef012, go": {
			Main: debug.Module{Version: "v0.0.0-20260102150405-abcdef012345"}, Settings: info.Settings[1:],
		},
		"skerry " + Version + ", revision unknown, go":            nil,
		"skerry " + Version + ", revision unknown (modified), go": {Main: debug.Module{Version: "(devel)"}, Settings: info.Settings[:1]},
	} {
		if got := describe(info).String(); !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestChartHasTheVersion(t *testing.T) {
	chart, err := os.ReadFile("../../../../deploy/helm/skerry/Chart.yaml")
	if want := "\nversion: " + Version + "\nappVersion: " + Version + "\n"; err != nil || !strings.Contains(string(chart), want) {
		t.Errorf("Chart.yaml lacks %q: %v", want, err)
	}
}
