package config

import (
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skerrydb/skerry/storage/objects"
)

func TestObjectStoreIsWhatTheSettingsSay(t *testing.T) {
	for _, c := range []struct {
		name string
		args []string
		want objects.Options
	}{
		{"folder", []string{"-storage.filesystem.dir=/o", "-storage.prefix=/a/b/"}, objects.Options{Folder: "/o", Prefix: "/a/b/"}},
		{
			"S3", []string{
				"-storage.backend=s3", "-storage.s3.endpoint=h:9000", "-storage.s3.bucket-name=b", "-storage.s3.region=r", "-storage.s3.insecure",
				"-storage.s3.access-key-id=id", "-storage.s3.secret-access-key=shh", "-storage.s3.force-path-style", "-storage.prefix=p",
				"-objects.timeout=2s", "-objects.max-attempts=5",
			},
			objects.Options{
				Prefix: "p", Retry: objects.RetryOptions{Timeout: 2 * time.Second, Attempts: 5},
				S3: &objects.S3Options{Endpoint: "h:9000", Bucket: "b", Region: "r", Insecure: true, Lookup: objects.S3LookupPath, AccessKeyID: "id",
					SecretAccessKey: "shh"},
			},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			got, err := Parse(CommandServe, c.args, environment(), io.Discard)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(c.want, got.ObjectStore()); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestStorageMustBeChosen(t *testing.T) {
	for file, refused := range map[string]bool{
		"":                                            true,
		"storage: {backend: filesystem}":              true,
		"storage: {backend: null, prefix: a}":         true,
		"storage.filesystem.dir: ${UNSET:}":           true,
		"zone: ${UNSET}":                              true,
		"storage.filesystem.dir: profiles":            false,
		"storage.backend: none":                       false,
		"storage.backend: none\nzone: ${UNSET}":       false,
		"storage: {backend: gcs, gcs.bucket_name: b}": false,
	} {
		for _, command := range []Command{CommandServe, CommandNode} {
			if _, err := Explain(command, writeFile(t, file), nil, environment()); errors.Is(err, ErrNoStorage) != refused {
				t.Errorf("%s with %q: %v", command, file, err)
			}
		}
	}
}

func TestObjectStoreFaultsNameTheSetting(t *testing.T) {
	for args, want := range map[string]string{
		"-storage.backend=oss": `storage.backend is "oss": want one of filesystem, s3`,
		"-storage.backend=s3":  `storage.s3.endpoint is "": must not be empty with storage.backend s3; storage.s3.bucket-name is "": must not be empty`,
		"-storage.backend=s3 -storage.s3.bucket-name=b -storage.s3.endpoint=https://h": `storage.s3.endpoint is "https://h": want HOST or HOST:PORT without https://`,
		"-storage.s3.bucket-name=b":                                          `storage.s3.bucket-name is "b": has no effect with storage.backend filesystem`,
		"-storage.prefix=a/../b":                                             `storage.prefix is "a/../b": want a path`,
		"-storage.s3.access-key-id=x":                                        `storage.s3.access-key-id is "x": needs storage.s3.secret-access-key, too`,
		"-storage.s3.secret-access-key=shh":                                  `storage.s3.secret-access-key is "********": needs storage.s3.access-key-id, too`,
		"-storage.s3.access-key-id=x -storage.s3.secret-access-key=********": `want the real secret`,
		"-storage.s3.bucket-lookup-type=path":                                `storage.s3.bucket-lookup-type is "path": want one of auto, path-style, virtual-hosted`,
		"-objects.timeout=1ms":                                               `objects.timeout is "1ms": want 100ms to 10m0s`,
		"-objects.max-attempts=0":                                            `objects.max-attempts is "0": want 1 to 20`,
	} {
		_, err := Parse(CommandNode, append(strings.Fields(args), "-join=h:1"), environment(), io.Discard)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "shh") {
			t.Errorf("%s: %v\nlacks %q", args, err, want)
		}
	}
}

func TestSecretsAreNotPrinted(t *testing.T) {
	var out strings.Builder
	args := []string{"-print-config", "-storage.s3.access-key-id=id", "-storage.s3.secret-access-key=shh"}
	if _, err := Parse(CommandServe, args, environment(), &out); err != ErrPrinted {
		t.Fatal(err)
	}
	if strings.Contains(out.String(), "shh") || !strings.Contains(out.String(), hidden) {
		t.Error(out.String())
	}
}
