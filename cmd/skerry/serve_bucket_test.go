package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/storage/objects/objectstest"
)

// troubledBucket creates a bucket with fault injection. It returns a config file for it, its folder, and the fault controls.
func troubledBucket(t *testing.T) (file, folder string, faults *objectstest.Faults) {
	server := objectstest.StartS3(t)
	options, faults := server.Bucket(t), objectstest.Between(t, server)
	file = filepath.Join(t.TempDir(), "pyroscope.yaml")
	settings := fmt.Sprintf("storage: {backend: s3, s3: {endpoint: %q, bucket_name: %s, region: %s, insecure: true, access_key_id: %s, "+
		"secret_access_key: %s}}\nobjects.max-attempts: 1",
		faults.Endpoint, options.Bucket, options.Region, options.AccessKeyID, options.SecretAccessKey)
	if err := os.WriteFile(file, []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}
	return file, filepath.Join(server.Folder, options.Bucket), faults
}

// s3Says returns a fault that fails requests with the given HTTP methods with an S3 error.
func s3Says(methods string, status int, code string) func(*http.Request) objectstest.Fault {
	return func(r *http.Request) objectstest.Fault {
		if !strings.Contains(methods, r.Method) {
			return objectstest.Fault{}
		}
		return objectstest.Fault{Status: status, Page: "<Error><Code>" + code + "</Code><Region>far-1</Region></Error>"}
	}
}

func allOutput(ctx context.Context, args ...string) (string, int) {
	var out strings.Builder
	code := run(ctx, cli.Streams{Out: &out, Err: &out, Env: os.LookupEnv}, args)
	return out.String(), code
}

func TestDoctorNamesFaultsOfTheBucket(t *testing.T) {
	t.Parallel()
	const all = "GET PUT DELETE"
	file, _, faults := troubledBucket(t)
	faults.Inject(s3Says(all, 404, "NoSuchBucket"))
	s := startServe(t, t.TempDir(), "-config.file", file, "-retention-period", "0")
	await := func(what string, found func(diagnosis string) bool) {
		t.Helper()
		for deadline, tick := time.Now().Add(time.Minute), time.Tick(100*time.Millisecond); ; <-tick {
			if got, code := allOutput(t.Context(), "doctor", "-addr", s.conn.Target()); code == 0 && found(got) {
				return
			} else if time.Now().After(deadline) {
				t.Fatalf("want %s:\n%s", what, got)
			}
		}
	}
	blocks, answers := liveBlocks(t, 0), make(chan struct{})
	for i, c := range []struct {
		fault      func(*http.Request) objectstest.Fault
		code, says string
	}{
		{s3Says(all, 404, "NoSuchBucket"), "bucket-missing", "create the bucket"},
		{s3Says(all, 503, "SlowDown"), "bucket-throttled", "limits"},
		{s3Says(all, 301, "PermanentRedirect"), "bucket-region", "far-1"},
		{s3Says(all, 400, "ExpiredToken"), "bucket-credentials", "renew"},
		{s3Says(all, 403, "RequestTimeTooSkewed"), "bucket-clock", "NTP"},
		{s3Says("PUT DELETE", 403, "AccessDenied"), "bucket-denied", "s3:PutObject"},
		{func(*http.Request) objectstest.Fault {
			return objectstest.Fault{Meanwhile: func() {
				select {
				case <-answers:
				case <-t.Context().Done():
				}
			}}
		}, "bucket-slow", "-objects.timeout"},
	} {
		faults.Inject(c.fault)
		await(c.code, func(got string) bool {
			return strings.Contains(got, c.code) && strings.Contains(got, c.says) && !strings.Contains(got, "dead-letters-unseen")
		})
		if err := s.add(blocks[i]); err != nil {
			t.Fatalf("%s: %v", c.code, err)
		}
		s.answers(t, blocks[:i+1])
	}
	close(answers)
	await("nothing of the bucket", func(got string) bool { return !strings.Contains(got, ": bucket-") })
	s.stop()
}

func TestCheckBucket(t *testing.T) {
	t.Parallel()
	file, folder, faults := troubledBucket(t)
	check := func(ctx context.Context, exit, left int, says ...string) {
		t.Helper()
		got, code := allOutput(ctx, "check", "bucket", "-config.file", file)
		if there, _ := filepath.Glob(folder + "/skerry-check-*/*"); code != exit || len(there) != left ||
			strings.Contains(got, "delete them manually") != (left > 0) {
			t.Errorf("exit %d, left %q:\n%s", code, there, got)
		}
		for _, want := range says {
			if !strings.Contains(got, want) {
				t.Errorf("%s\nlacks %q", got, want)
			}
		}
	}
	check(t.Context(), 0, 0, "write 16 MiB")
	faults.Inject(s3Says("GET PUT DELETE", 403, "AccessDenied"))
	check(t.Context(), 1, 0, "s3:ListBucket", "s3:GetObject", "s3:PutObject", "s3:DeleteObject")
	faults.Inject(s3Says("GET", 404, "NoSuchBucket"))
	check(t.Context(), 1, 0, "bucket-missing", "operations failed: list\n")
	interrupted, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	faults.Inject(func(r *http.Request) objectstest.Fault {
		if r.Header.Get("Range") != "" {
			interrupt()
		}
		return objectstest.Fault{}
	})
	check(interrupted, 1, 0, "interrupted")
	faults.Inject(s3Says("DELETE", 403, "AccessDenied"))
	check(t.Context(), 1, 3, "s3:DeleteObject")
}
