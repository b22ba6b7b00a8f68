package config

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/storage/objects"
)

const pyroscopeFile = `
server: {log_level: "${NOT_SET}", data_dir: /x, ring: {store: memberlist, tls: {ca_path: x}}}
storage:
  backend: s3
  prefix: ""
  storage_prefix: old
  gcs: {bucket_name: former, http: &http {insecure_skip_verify: no}}
  s3:
    <<: {endpoint: 127.0.0.1:1, region: merged}
    region: ${EMPTY:-eu}
    bucket_name: ${BUCKET:b}
    access_key_id:
    bucket_lookup_type: virtual-hosted-style
    sse: {type: SSE-KMS, kms_key_id: k}
    http: {<<: *http, insecure_skip_verify: yes, idle_conn_timeout: 1m}
metastore:
  data_dir: /pyroscope
  raft: {bootstrap_peers: [a, b]}
  compaction_max_failures: 5
  index: {cleanup_interval: &minute 1m}
  levels: [{maxblocks: 20, maxage: 36000000000}, {maxblocks: 10, maxage: 720000000000}, {maxblocks: 10, maxage: 10800000000000}]
limits:
  retention_period: 1w
  ingestion_rate_mb: 8
  ingestion_tenant_shard_size: 6
  adaptive_placement_max_dataset_shards: 7
runtime_config: {file: "/a.yaml,/b.yaml", period: *minute}
`

var pyroscopeStore = objects.S3Options{
	Endpoint: "127.0.0.1:1", Bucket: "b", Region: "eu", Lookup: objects.S3LookupVirtualHost, InsecureSkipVerify: true,
	Encryption: objects.S3Encryption{Type: "SSE-KMS", KMSKeyID: "k"},
}

func TestPyroscopesFile(t *testing.T) {
	file := writeFile(t, pyroscopeFile)
	got, err := Parse(CommandServe, []string{"-config.file", file}, environment("EMPTY", ""), io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(&pyroscopeStore, got.ObjectStore().S3); diff != "" {
		t.Error(diff)
	}
	var unused []string
	for _, u := range got.Unused {
		unused = append(unused, u.Key)
	}
	if want := "server storage.s3.http.idle_conn_timeout metastore.data_dir metastore.raft metastore.levels limits.ingestion_rate_mb " +
		"storage.gcs.bucket-name"; strings.Join(unused, " ") != want {
		t.Errorf("without effect: %s", unused)
	}
	if diff := cmp.Diff(with(func(s *Server) {
		s.Backend, s.Prefix, s.GCS.Bucket, s.S3, s.Unused = BackendS3, "old", "former", got.S3, got.Unused
		s.Compaction.FailuresMax, s.Spread.IngestionTenantShards, s.Spread.MaxShards = 5, 6, 7
		s.Retention = Retention{Period: 7 * 24 * time.Hour, Interval: time.Minute, Grace: s.Retention.Grace, OverridesFile: "/a.yaml,/b.yaml",
			OverridesReload: time.Minute}
	}), got); diff != "" {
		t.Error(diff)
	}
	if _, err := Parse(CommandRouter, []string{"-config.file", file, "-join=a:1"}, environment(), io.Discard); err != nil {
		t.Errorf("router: %v", err)
	}
}

func TestLimitsOfLaterReleases(t *testing.T) {
	file := writeFile(t, "limits: {profile_id_deterministic: true, later_limit: 0}")
	want := []Unused{{"limits.profile_id_deterministic", forOthers}, {"limits.later_limit", WhyUnknown}}
	for command, more := range map[Command][]string{CommandServe: nil, CommandRouter: {"-join=a:1"}} {
		got, err := Parse(command, append(more, "-config.file", file), environment(), io.Discard)
		if err != nil || !cmp.Equal(got.Unused, want) {
			t.Errorf("%s: %v, %v", command, got.Unused, err)
		}
	}
}

// A later Pyroscope may add a limit, or a key to a section that Skerry ignores. Each case has the keys that get a warning.
func TestKeysOfLaterReleases(t *testing.T) {
	const bucket = "storage: {backend: filesystem, filesystem: {dir: /profiles}}\n"
	const results = "frontend: {async_queries: {storage: {backend: filesystem, filesystem: {dir: /results}}}}\n"
	for file, want := range map[string]string{
		results:                                "",
		results + "groups: 4":                  "",
		"profile_dump: {retention_period: 1h}": "profile_dump.retention_period",
		"profile_dump: {retention_period: 0s}\nlimits: {retention_period: 31d}": "profile_dump.retention_period",
		"querier: {zone: a, tls: {cert_file: c}}":                               "querier.zone querier.tls",
		"groups: 4\nlimits: {later_lookback: 90d}":                              "limits.later_lookback",
	} {
		got, err := Parse(CommandServe, []string{"-config.file", writeFile(t, bucket+file)}, environment(), io.Discard)
		if err != nil || got.ObjectsDir != "/profiles" || got.Retention.Period != 31*24*time.Hour || warnings(got) != want {
			t.Errorf("%s: %v, bucket %q, period %s, warnings %q", file, err, got.ObjectsDir, got.Retention.Period, warnings(got))
		}
	}
}

// warnings returns the keys that get a warning.
func warnings(s Server) string {
	var keys []string
	for _, u := range s.Unused {
		if u.Why == WhyUnknown {
			keys = append(keys, u.Key)
		}
	}
	return strings.Join(keys, " ")
}

func TestMistakesAreNoLaterKeys(t *testing.T) {
	for file, want := range map[string]string{
		"server: {retention_period: 1y}":           "belongs at the top level",
		"server: {retention_period: 0}":            "belongs at the top level",
		"server: {limits: {retention_period: 1d}}": "belongs at the top level",
		"server: {retention-period: 1d}":           "belongs at the top level",
		"server: {tls: {cert_file: c}}\ngroups: 4": "belongs at the top level",
		"tls_config: {cert_file: c}\ngroups: 4":    "unknown key",
		"storage: {s3: {key_file: k}}\ngroups: 4":  "unknown key",
		"tls: {pem_bundle: b}":                     "unknown key",
		"later-switch: true":                       "unknown key",
		"storage: {s3: {bucket_nmae: b}}":          "did you mean storage.s3.bucket_name?",
		"storage: {s3: {prefix: p}}":               "directly below storage",
		"metastore: {index: {retention_days: 90}}": "unknown key",
		"data_retention: {days: 90}":               "unknown key",
		"runtime_confg: {file: o.yaml}":            "unknown key",
		"runtime_config: {path: o.yaml}":           "unknown key",
		"limts: {retention_period: 1y}":            "unknown key",
		"metastore: {indx: {cleanup_interval: 0}}": "unknown key",
		"storage: {bucket_prefix: p}":              "unknown key",
		"limits: {retention_window: 1y}":           "retention is set with",
		"server: {storage: {backend: s3}}":         "no storage is chosen",
	} {
		if _, err := Explain(CommandServe, writeFile(t, file), nil, environment()); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v\nlacks %q", file, err, want)
		}
	}
	if _, err := Explain(CommandRouter, writeFile(t, "groups: 4"), []string{"-join=a:1"}, environment()); err == nil {
		t.Error("a router takes a node's setting for one of Pyroscope")
	}
}

func TestCommandsTakeTheBucketOfAFile(t *testing.T) {
	set := flags.New("")
	store := ObjectFlags(set)
	if _, err := flags.Parse(set, []string{"-storage.s3.bucket-name=other", "-config.file", writeFile(t, pyroscopeFile+"zone: ${NOT_SET}\n")}); err != nil {
		t.Fatal(err)
	}
	want := pyroscopeStore
	want.Bucket = "other"
	if got, err := store(); err != nil || *got.S3 != want || got.Prefix != "old" {
		t.Errorf("%+v, %v", got.S3, err)
	}
}

func TestWhatCannotBeHonoured(t *testing.T) {
	const s3 = "storage: {backend: s3, s3: {endpoint: 127.0.0.1, bucket_name: b, "
	for _, c := range [][2]string{
		{"limits: {retention_periode: 1y}", "did you mean limits.retention_period?"},
		{"limit: {retention_period: 1y}", `unknown key "limit"`},
		{"limits: {retention_period: }", "want one value"},
		{"limits: {keep_for: 90d}", `"limits.keep_for": correct or remove it; retention is set with limits.retention_period`},
		{"limits: {keep_days: 90}", `unknown key "limits.keep_days"`},
		{"limits: {max_inflight_request: 3}", "did you mean limits.max_inflight_requests?"},
		{"limits: {storage: {backend: s3}}", "check its indentation"},
		{"limits: {later_limit: {runtime_config: {file: o}}}", "belongs at the top level"},
		{"limits: {skerry_max_reads: 1}", "unknown key"},
		{"retention-period: 1d\nlimits: {retention_period: 1y}", "given on line 1"},
		{"storage: {prefix: a, storage_prefix: b}", "given on line 1"},
		{"runtime_config: {file: 'a,https://u:shh@h/o?shh'}", "cannot be fetched"},
		{"runtime_config: {file: 'a,,b'}", "empty item"},
		{"metastore: {raft: {snapshots_import_dir: /s}}", "skerry import"},
		{"storage: {backend: s3, s3: {endpoint: h, bucket_name: b--use1-az4--x-s3}}", "directory bucket"},
		{"metastore: {cleanupdelay: 1h}", "after 15m"},
		{s3 + "sse: {type: SSE-C}}}", "want SSE-S3 or SSE-KMS"},
		{s3 + "sse: {type: SSE-KMS, kms_encryption_context: a}}}", "not a JSON object"},
		{s3 + "signature_version: v2}}", "needs an access key"},
		{s3 + "secret_access_key: '${shh!}'}}", "write $${"},
		{"storage: {gcs: {bucket_name: b}}", "set storage.backend to gcs"},
		{"storage: {backend: gcs, gcs: {bucket_name: 'gs://b'}}", "want the name alone"},
		{"storage: {backend: gcs, gcs: {bucket_name: b, service_account: /shh.json}}", "belongs in GOOGLE_APPLICATION_CREDENTIALS"},
		{"storage: {backend: azure, azure: {container_name: c}}", "set storage.azure.account-name"},
		{"storage: {backend: azure, azure: {container_name: c, connection_string: shh}}", "cannot be parsed"},
		{"storage: {backend: azure, azure: {container_name: c, account_name: a, account_key: shh}}", "base64"},
		{"storage: {backend: azure, azure: {container_name: c, account_name: a, client_secret: shh}}", "az-tenant-id"},
		{"storage: {backend: swift, swift: {container_name: c, auth_url: 'http://127.0.0.1'}}", "contains no API version"},
		{"storage: {backend: cos, cos: {bucket: b, secret_id: i, secret_key: shh}}", "storage.cos.app-id"},
	} {
		_, err := Parse(CommandServe, []string{"-config.file", writeFile(t, c[0])}, environment(), io.Discard)
		if got := fmt.Sprint(err); !strings.Contains(got, c[1]) || strings.Contains(got, "shh") {
			t.Errorf("%s: %v\nlacks %q", c[0], err, c[1])
		}
	}
}

// A COS endpoint names one bucket. A backup for a different bucket must be refused, not written there.
func TestEndpointOfCOSNamesOneBucket(t *testing.T) {
	file := writeFile(t, "storage: {backend: cos, cos: {endpoint: 'https://a-b-125.localhost', secret_id: i, secret_key: k}}")
	for bucket, fits := range map[string]bool{"": true, "a-b": true, "a-b-125": true, "a": false, "other": false} {
		if _, err := Parse(CommandServe, []string{"-config.file", file, "-storage.cos.bucket", bucket}, environment(), io.Discard); (err == nil) != fits {
			t.Errorf("%q: %v", bucket, err)
		}
	}
}
