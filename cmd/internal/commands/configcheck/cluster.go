package configcheck

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/config/clustersettings"
	"github.com/skerrydb/skerry/internal/settingtable"
	"github.com/skerrydb/skerry/internal/textfile"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// hasClusterSettings reports whether a file's first key is a cluster-wide setting.
func hasClusterSettings(path string) bool {
	content, _ := textfile.Read(path, kindBytesMax) // The caller reports a file that cannot be read.
	return slices.ContainsFunc(settingtable.All, func(s settingtable.Setting) bool {
		return regexp.MustCompile(firstKey + strings.ReplaceAll(s.Name, "-", "[-_]") + `"?\s*:`).Match(content)
	})
}

func checkClusterSettings(std cli.Streams, path string, asJSON bool) error {
	settings, err := clustersettings.ReadFile(path, std.Env)
	if err == nil {
		err = clustersettings.Check(settings, clusterv1.MaxFormat)
	}
	if err != nil {
		return err
	}
	if asJSON {
		return output.WriteJSON(std.Out, map[string][]string{"cluster_settings": settings})
	}
	_, err = fmt.Fprintln(std.Out, "these are valid cluster-wide settings, for skerry settings set -file")
	return err
}
