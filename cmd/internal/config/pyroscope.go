package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/skerrydb/skerry/cmd/internal/base/timearg"
	"github.com/skerrydb/skerry/shardgroup/overrides"
)

// This file maps the keys of Pyroscope's configuration file to Skerry's settings. All names here use hyphens in place of underscores.

// pyroscopeSections are checked key by key. guesses.go decides about their unknown keys.
var pyroscopeSections = []string{"storage", "metastore", "limits", "runtime-config", "adaptive-placement"}

// renamed maps Pyroscope's keys to the settings that have a different name in Skerry.
var renamed = map[string]string{
	"storage.storage-prefix":             "storage.prefix",
	"runtime-config.period":              "runtime-config.reload-period",
	"limits.retention-period":            "retention-period",
	"limits.ingestion-tenant-shard-size": "distributor.ingestion-tenant-shard-size",
}

// settingOf returns Skerry's name for a key of Pyroscope. Other names are returned unchanged.
func settingOf(name string) string {
	if limit, ok := strings.CutPrefix(name, "limits.adaptive-placement-"); ok {
		return "adaptive-placement." + limit
	}
	return cmp.Or(renamed[name], name)
}

// within reports whether a name is one of the sections, or lies below one of them.
func within(name string, sections ...string) bool {
	return slices.ContainsFunc(sections, func(section string) bool { return name == section || strings.HasPrefix(name, section+".") })
}

// keys returns every combination section.name from two space-separated lists.
func keys(sections, names string) (all []string) {
	for _, section := range strings.Fields(sections) {
		for _, name := range strings.Fields(names) {
			all = append(all, section+"."+name)
		}
	}
	return all
}

const forOthers = "for other components of Pyroscope"

// meaningless lists Pyroscope's keys and sections that Skerry ignores, with the reason.
var meaningless = []struct {
	why   string
	names []string
}{
	{forOthers, strings.Fields(`target api distributor frontend frontend-worker query-backend query-scheduler querier symbolizer
		segment-writer memberlist pyroscopedb overrides-exporter compaction-worker tenant-settings self-profiling multitenancy-enabled
		analytics show-banner shutdown-delay architecture-storage admin-server embedded-grafana ingester compactor store-gateway
		profile-dump`)},
	{"ports, TLS and the log are set by -grpc.*, -http.address, -tls.* and -log.*", []string{"server"}},
	{"tracing is turned on by OpenTelemetry's environment variables", []string{"tracing"}},
	{"for clients of the metastore", keys("metastore", "address grpc-client-config")},
	{"Skerry keeps its own data and cluster: see -data-dir, -raft.address and -join",
		keys("metastore", "raft data-dir min-ready-duration snapshot-compression snapshot-rate-limit snapshot-compact-on-restore")},
	{"caches are set in bytes, by -store.*", keys("metastore.index", "shard-cache-size block-write-cache-size block-read-cache-size")},
	{"Skerry chooses the batch sizes for deletion itself",
		keys("metastore", "index.cleanup-max-partitions cleanupbatchsize cleanupjobminlevel cleanupjobmaxlevel")},
	{"Skerry always compacts with Pyroscope's defaults", keys("metastore", "levels cleanupdelay max-compaction-level")},
	{"new data formats are turned on by skerry upgrade finalize", []string{"metastore.fsm-version"}},
	{"for Pyroscope's older storage; Skerry uses retention_period instead", []string{"limits.compactor-blocks-retention-period"}},
	{"overrides are read from files only", keys("runtime-config", "http-client-timeout http-client-cluster-validation http-client-disable-keep-alives")},
	{"the environment, the files in ~/.aws and the pod's or machine's role are always tried; a profile's role_arn is ignored",
		[]string{"storage.s3.native-aws-auth-enabled"}},
	{"requests to the bucket are controlled by -objects.timeout and -objects.max-attempts", slices.Concat(
		keys("storage.s3.http storage.gcs.http storage.cos.http", `idle-conn-timeout response-header-timeout tls-handshake-timeout expect-continue-timeout
			max-idle-connections max-idle-connections-per-host max-connections-per-host max-idle-conns max-idle-conns-per-host max-conns-per-host`),
		keys("storage", "azure.max-retries swift.max-retries swift.connect-timeout swift.request-timeout"))},
}

// whyUnused explains why Skerry ignores a key of Pyroscope. It returns "" for other keys.
func whyUnused(name string) string {
	for _, group := range meaningless {
		if within(name, group.names...) {
			return group.why
		}
	}
	if limit, ok := strings.CutPrefix(name, "limits."); ok && overrides.OfPyroscope(strings.ReplaceAll(limit, "-", "_")) {
		return forOthers
	}
	return ""
}

// whyRefused explains why a value is rejected: Skerry does not support it, and ignoring it would do harm. It returns "" for other values.
func whyRefused(name string, value *yaml.Node) string {
	if null(value) {
		return ""
	}
	switch name {
	case "metastore.raft":
		var raft struct {
			Import string `yaml:"snapshots_import_dir"`
		}
		if value.Decode(&raft) == nil && raft.Import != "" {
			return "Skerry does not read snapshots_import_dir, and would start without the data of those snapshots: " +
				"remove this key, and run: skerry import -snapshot DIR"
		}
	case "metastore.cleanupdelay":
		// A longer delay may be what keeps the objects of a slow query.
		fixed := defaultCompaction().Schedule().Compaction.TombstoneDelay
		if delay, err := timearg.ParseDuration(value.Value); err != nil || delay > fixed {
			return fmt.Sprintf("objects of compacted blocks are always deleted after %s: remove the key", fixed)
		}
	}
	return ""
}
