// Package build reports the version of the running binary, and the commit that it was built from.
package build

import (
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
)

// Version is the version of this source. deploy/packages/build reads it from this line, and the Helm chart has the same one.
const Version = "0.8.0"

// shortCommit is the number of digits of the commit hash that a version includes.
const shortCommit = 7

// Info describes a build.
type Info struct {
	// Version ends with a plus sign and the commit, if that is known, as in 0.1.0+5bc6933. This distinguishes builds of one release.
	Version string `json:"version"`
	// Revision is the whole commit, with " (modified)" if the tree had changes. It is "unknown" without version control.
	// After go install MODULE@VERSION, Go records only 12 digits of the commit, or only the tag if the commit has one.
	Revision string `json:"revision"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

// Read returns the build information that the Go toolchain recorded in the binary.
func Read() Info {
	info, _ := debug.ReadBuildInfo()
	return describe(info)
}

// pseudoVersion matches the module version of a commit without a tag, such as v0.0.0-20260102150405-5bc6933e01ab.
var pseudoVersion = regexp.MustCompile(`[-.][0-9]{14}-([0-9a-f]{12})`)

func describe(info *debug.BuildInfo) Info {
	described := Info{Version: Version, Revision: "unknown", Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
	if info == nil {
		return described
	}
	if match := pseudoVersion.FindStringSubmatch(info.Main.Version); match != nil {
		described.Version, described.Revision = Version+"+"+match[1][:shortCommit], match[1]
	} else if strings.HasPrefix(info.Main.Version, "v") {
		described.Revision = info.Main.Version
	}
	modified := ""
	for _, setting := range info.Settings {
		switch {
		case setting.Key == "vcs.revision":
			described.Revision = setting.Value
			described.Version = Version + "+" + setting.Value[:min(len(setting.Value), shortCommit)]
		case setting.Key == "vcs.modified" && setting.Value == "true":
			modified = " (modified)"
		}
	}
	described.Revision += modified
	return described
}

func (i Info) String() string {
	return fmt.Sprintf("skerry %s, revision %s, %s %s", i.Version, i.Revision, i.Go, i.Platform)
}
