package config

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/security/redact"
	"github.com/skerrydb/skerry/storage/objects"
	"github.com/skerrydb/skerry/storage/objects/azure"
	"github.com/skerrydb/skerry/storage/objects/cos"
	"github.com/skerrydb/skerry/storage/objects/gcs"
	"github.com/skerrydb/skerry/storage/objects/swift"
)

// Backends of the object store, under Pyroscope's names.
const (
	BackendFolder = "filesystem"
	BackendS3     = "s3"
	BackendGCS    = "gcs"
	BackendAzure  = "azure"
	BackendSwift  = "swift"
	BackendCOS    = "cos"
	// BackendNone is Skerry's own: the explicit choice to run without a bucket.
	BackendNone = "none"
)

var backends = []string{BackendFolder, BackendS3, BackendGCS, BackendAzure, BackendSwift, BackendCOS, BackendNone}

// Objects holds the settings of the object store. They have Pyroscope's names where possible, because both programs use the same bucket.
type Objects struct {
	Backend string
	// Prefix is prepended to all object names. It may be empty.
	Prefix string
	// ObjectsDir is the folder used as object store. It has no default.
	ObjectsDir string
	S3         S3
	GCS        Cloud[gcs.Options]
	Azure      Cloud[azure.Options]
	Swift      Cloud[swift.Options]
	COS        Cloud[cos.Options]
	// ObjectsTimeout limits one attempt at a request to the object store. ObjectsAttempts is the maximum number of attempts.
	ObjectsTimeout  time.Duration
	ObjectsAttempts int
}

func defaultObjects() Objects {
	return Objects{Backend: BackendFolder, S3: S3{Lookup: string(objects.S3LookupAuto), Signature: "v4"}, ObjectsTimeout: 10 * time.Second, ObjectsAttempts: 3}
}

// HasBucket reports whether the settings name an object store.
func (o Objects) HasBucket() bool {
	if o.Backend == BackendFolder {
		return o.ObjectsDir != ""
	}
	return o.Backend != BackendNone
}

// ErrNoStorage is wrapped by the error of RequireStorage.
var ErrNoStorage = errors.New("no storage is chosen")

// RequireStorage refuses a node whose storage was not chosen. No default can be right: Pyroscope acknowledges a profile once its
// dead letter is in the bucket, and a node that looks elsewhere never indexes that profile.
func (s Server) RequireStorage() error {
	if !s.HasNode() || s.HasBucket() || s.Backend == BackendNone {
		return nil
	}
	advice := "without Pyroscope's bucket, queries miss the profiles that arrive while Skerry is down. As flags or in the config file, " +
		"set storage.backend (s3, gcs, azure, swift or cos) with Pyroscope's bucket settings, or storage.filesystem.dir for a directory " +
		"(Pyroscope's default is its data/v2/shared). For benchmarks and restore drills, set storage.backend to none"
	// Releases up to 0.7.0 used this folder by default, and left it empty unless Pyroscope wrote there.
	former := filepath.Join(s.DataDir, "objects")
	if entries, _ := os.ReadDir(former); len(entries) > 0 {
		advice += fmt.Sprintf(". %s has objects: if Pyroscope writes there, set storage.filesystem.dir to that directory", former)
	}
	return flags.Usagef("%w: %s", ErrNoStorage, advice)
}

// ObjectStore returns the options for opening the object store. It requires HasBucket.
func (n Node) ObjectStore() objects.Options {
	if n.Backend == BackendFolder {
		return objects.Options{Folder: n.ObjectsDir, Prefix: n.Prefix}
	}
	return n.remoteStore()
}

// remoteStore returns the options for any backend other than a folder.
func (o Objects) remoteStore() objects.Options {
	options := objects.Options{Prefix: o.Prefix, Retry: objects.RetryOptions{Timeout: o.ObjectsTimeout, Attempts: o.ObjectsAttempts}}
	switch o.Backend {
	case BackendS3:
		options.S3 = o.S3.options()
	case BackendGCS:
		options.Remote = o.GCS.options()
	case BackendAzure:
		options.Remote = o.Azure.options()
	case BackendSwift:
		options.Remote = o.Swift.options()
	case BackendCOS:
		// A COS endpoint already includes a bucket name, and the backend rejects a separate name beside it. So drop the separate name if
		// both name the same bucket. If they differ, keep it, so that the backend reports the conflict.
		same, _ := regexp.MatchString("://"+regexp.QuoteMeta(o.COS.Bucket)+`(-\d+)?\.`, o.COS.Service.Endpoint)
		options.Remote = o.COS.options()
		if same {
			options.Remote.Bucket = ""
		}
	}
	return options
}

// validate opens the backend, which checks that the settings fit together and makes no network request. It skips this if a setting is invalid by itself.
func (o Objects) validate() []error {
	if o.Backend == BackendFolder || o.Backend == BackendNone || len(o.settings().validate()) > 0 {
		return nil
	}
	if _, err := objects.Open(o.remoteStore(), prometheus.NewRegistry()); err != nil {
		return []error{fmt.Errorf("storage.backend %s: %w", o.Backend, err)}
	}
	return nil
}

// whyIdle explains why other settings make a setting ineffective. It returns "" if the setting has an effect.
func (o Objects) whyIdle(name string) string {
	for _, backend := range backends {
		if backend != o.Backend && within(name, "storage."+backend) {
			return "storage.backend is " + o.Backend
		}
	}
	if strings.HasPrefix(name, "storage.s3.sse.kms-") && !strings.EqualFold(o.S3.Encryption.Type, "SSE-KMS") {
		return "storage.s3.sse.type is not SSE-KMS"
	}
	return ""
}

func (o *Objects) settings() settings {
	return slices.Concat(settings{
		{"storage.backend", "NAME", "Pyroscope's object store: s3, gcs, azure, swift, cos, or filesystem with -storage.filesystem.dir; " +
			"none runs without a bucket, for benchmarks and restore drills",
			oneOf(&o.Backend, backends...), nil},
		{"storage.prefix", "PATH", "prefix of all object names, as in Pyroscope's settings; empty for none",
			(*text)(&o.Prefix), optional(o.Prefix, cleanPath)},
		{"storage.filesystem.dir", "DIR", "directory used as object store, which Pyroscope and all nodes must share; " +
			"needed with -storage.backend filesystem",
			(*text)(&o.ObjectsDir), nil},
		{"objects.timeout", "DURATION", "timeout for each attempt at a bucket operation, 100ms to 10m",
			(*duration)(&o.ObjectsTimeout), between(o.ObjectsTimeout, 100*time.Millisecond, 10*time.Minute)},
		{"objects.max-attempts", "N", "maximum attempts for a bucket operation that fails with a temporary error, 1 to 20",
			(*number)(&o.ObjectsAttempts), between(o.ObjectsAttempts, 1, 20)},
	}, o.s3Settings(), o.gcsSettings(), o.azureSettings(), o.swiftSettings(), o.cosSettings())
}

// meantFor rejects a bucket name for the given backend while storage.backend still has its default value. The
// user has then probably forgotten to set storage.backend.
func (o *Objects) meantFor(backend string, v string) error {
	if o.Backend == BackendFolder && v != "" {
		return fmt.Errorf("has no effect with storage.backend filesystem: set storage.backend to %s, or leave this out", backend)
	}
	return nil
}

// neededBy checks a setting that the given backend requires, if that backend is in use.
func (o *Objects) neededBy(backend string, v string, check func(string) error) error {
	switch {
	case o.Backend != backend:
		return o.meantFor(backend, v)
	case v == "":
		return errors.New("must not be empty with storage.backend " + backend)
	case check == nil:
		return nil
	}
	return check(v)
}

func hostOnly(v string) error {
	if strings.Contains(v, "/") {
		return errors.New("want HOST or HOST:PORT without https:// (for plain HTTP, set -storage.s3.insecure)")
	}
	return nil
}

func cleanPath(v string) error {
	if trimmed := strings.Trim(v, "/"); trimmed == "." || !fs.ValidPath(trimmed) {
		return errors.New("want a path such as team/profiles, without . and .. in it")
	}
	return nil
}

// together fails if the first setting is given without the second.
func together(v, other string, name string) error {
	if v != "" && other == "" {
		return fmt.Errorf("needs %s, too", name)
	}
	return nil
}

// hidden is the placeholder that is shown instead of a secret.
const hidden = redact.Hidden

// secret is a string setting whose value is never printed.
type secret string

func (v *secret) Set(s string) error { *v = secret(s); return nil }

func (v *secret) String() string {
	if *v == "" {
		return ""
	}
	return hidden
}

// notHidden rejects the placeholder for secrets as a setting's value. That value appears if the output of
// -print-config is used as a configuration file.
func notHidden(v string) error {
	if v == hidden {
		return errors.New("want the real secret, not the placeholder that -print-config prints for secrets")
	}
	return nil
}
