package objects_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/storage/objects"
	"github.com/skerrydb/skerry/storage/objects/objectstest"
)

func TestCredentialsComeFromAFileThatChanges(t *testing.T) {
	options := objectstest.StartS3(t).Bucket(t)
	file := filepath.Join(t.TempDir(), "credentials")
	age := time.Hour
	write := func(secret string) {
		t.Helper()
		content := fmt.Sprintf("[default]\naws_access_key_id = %s\naws_secret_access_key = %s\n", options.AccessKeyID, secret)
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		age -= time.Minute
		if err := os.Chtimes(file, time.Time{}, time.Now().Add(-age)); err != nil {
			t.Fatal(err)
		}
	}
	fromFile := options
	fromFile.AccessKeyID, fromFile.SecretAccessKey, fromFile.CredentialsFile = "", "", file
	bucket := openS3(t, fromFile)
	if err := bucket.Check(t.Context()); err == nil {
		t.Error("without the file it worked")
	}
	write("old")
	if err := bucket.Check(t.Context()); !errors.Is(err, objects.ErrRefused) {
		t.Errorf("with a wrong secret: %v", err)
	}
	write(options.SecretAccessKey)
	if err := bucket.Check(t.Context()); err != nil {
		t.Errorf("with the right one: %v", err)
	}
	info, err := os.Stat(file)
	if err != nil {
		t.Fatal(err)
	}
	for _, size := range []int64{info.Size() - 3, 32, 10, 0} {
		if err := errors.Join(os.Truncate(file, size), bucket.Check(t.Context())); err != nil {
			t.Errorf("with the first %d bytes of the file: %v", size, err)
		}
	}
	write("old")
	if err := bucket.Check(t.Context()); !errors.Is(err, objects.ErrRefused) {
		t.Errorf("with a wrong secret again: %v", err)
	}
	if err := os.WriteFile(file, []byte("[default]\naws_secret_access_key hush\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := openS3(t, fromFile).Check(t.Context()); err == nil || !strings.Contains(err.Error(), "NAME = VALUE") || strings.Contains(err.Error(), "hush") {
		t.Errorf("with a line that lacks its equals sign: %v", err)
	}
	if err := os.WriteFile(file, []byte("\xff\xfe[\x00d\x00"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := openS3(t, fromFile).Check(t.Context()); err == nil || !strings.Contains(err.Error(), "save it as UTF-8") {
		t.Errorf("in UTF-16: %v", err)
	}
	if err := os.Truncate(file, 2<<20); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{file, os.DevNull} {
		fromFile.CredentialsFile = name
		if err := openS3(t, fromFile).Check(t.Context()); err == nil || !strings.Contains(err.Error(), "at most 1 MiB") {
			t.Errorf("with %s: %v", name, err)
		}
	}
}

func TestCredentialsComeFromTheEnvironment(t *testing.T) {
	options := objectstest.StartS3(t).Bucket(t)
	t.Setenv("AWS_ACCESS_KEY_ID", options.AccessKeyID)
	t.Setenv("AWS_SECRET_ACCESS_KEY", options.SecretAccessKey)
	options.AccessKeyID, options.SecretAccessKey = "", ""
	if err := openS3(t, options).Check(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestOpenS3RefusesWhatCannotBe(t *testing.T) {
	for _, options := range []objects.S3Options{
		{Bucket: "bucket"}, {Endpoint: "h"}, {Endpoint: "https://h", Bucket: "bucket"}, {Endpoint: "h", Bucket: "a/b"},
		{Endpoint: "h", Bucket: "bucket", Lookup: "x"}, {Endpoint: "h", Bucket: "bucket", AccessKeyID: "x"},
		{Endpoint: "h", Bucket: "bucket", SecretAccessKey: "x"},
	} {
		if _, err := objects.OpenS3(options, prometheus.NewRegistry()); err == nil {
			t.Errorf("%+v", options)
		}
	}
}

func TestS3DoesNotShowAPasswordInItsEndpoint(t *testing.T) {
	if got := openS3(t, objects.S3Options{Endpoint: "key:hush@127.0.0.1:1", Bucket: "bucket"}).String(); got != "s3://bucket at 127.0.0.1:1" {
		t.Error(got)
	}
}
