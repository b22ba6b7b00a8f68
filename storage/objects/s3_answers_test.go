package objects_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/storage/objects"
)

// A proxy may forward a response in chunks, without Content-Length.
func TestAnswersWithoutLength(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		w.Header().Set("ETag", `"e"`)
		w.WriteHeader(http.StatusOK)
		w.(http.Flusher).Flush()
		_, _ = w.Write([]byte("content"))
	}))
	t.Cleanup(server.Close)
	bucket := openS3(t, objects.S3Options{
		Endpoint: strings.TrimPrefix(server.URL, "http://"), Bucket: "bucket", Region: "r", Insecure: true, AccessKeyID: "k", SecretAccessKey: "s",
	})
	ctx := t.Context()
	_, gotten := bucket.Get(ctx, "a", 100)
	_, _, ranged := bucket.GetRange(ctx, "a", -3, 3)
	_, looked := bucket.Attributes(ctx, "a")
	for operation, err := range map[string]error{"get": gotten, "range": ranged, "attributes": looked} {
		if !errors.Is(err, objects.ErrUnsupported) || !strings.Contains(err.Error(), "no Content-Length") {
			t.Errorf("%s: %v", operation, err)
		}
	}
}

// Some services refuse a conditional put with status 400 instead of 501.
func TestRefusedCondition(t *testing.T) {
	for _, test := range []struct {
		status      int
		code        string
		unsupported bool
	}{{400, "NotImplemented", true}, {400, "InvalidArgument", true}, {400, "RequestTimeout", false}, {403, "AccessDenied", false}} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(test.status)
			fmt.Fprintf(w, "<Error><Code>%s</Code><Message>no</Message></Error>", test.code)
		}))
		t.Cleanup(server.Close)
		bucket := openS3(t, objects.S3Options{
			Endpoint: strings.TrimPrefix(server.URL, "http://"), Bucket: "bucket", Region: "r", Insecure: true, AccessKeyID: "k", SecretAccessKey: "s",
		})
		if err := bucket.PutIfAbsent(t.Context(), "a", nil); err == nil || errors.Is(err, objects.ErrUnsupported) != test.unsupported {
			t.Errorf("%v: %v", test, err)
		}
		if err := bucket.Put(t.Context(), "a", nil); err == nil || errors.Is(err, objects.ErrUnsupported) {
			t.Errorf("%v, without a condition: %v", test, err)
		}
	}
}

func TestFullBucketsAndUnreadableObjects(t *testing.T) {
	for _, test := range []struct {
		status           int
		code, message    string
		full, unreadable bool
	}{
		{status: 507, code: "XMinioStorageFull", full: true},
		{status: 400, code: "XMinioAdminBucketQuotaExceeded", full: true},
		{status: 403, code: "QuotaExceeded", full: true},
		{status: 403, code: "AccessDenied", message: "storage cap exceeded", full: true},
		{status: 403, code: "InvalidObjectState", unreadable: true},
		{status: 400, code: "KMS.DisabledException", unreadable: true},
		{status: 403, code: "AccessDenied"},
		{status: 429, code: "QuotaExceeded", message: "too many requests"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(test.status)
			fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%s</Message></Error>", test.code, test.message)
		}))
		t.Cleanup(server.Close)
		bucket := openS3(t, objects.S3Options{
			Endpoint: strings.TrimPrefix(server.URL, "http://"), Bucket: "bucket", Region: "r", Insecure: true, AccessKeyID: "k", SecretAccessKey: "s",
		})
		err := bucket.PutIfAbsent(t.Context(), "a", nil)
		if (objects.CauseOf(err) == objects.CauseFull) != test.full || (test.full && errors.Is(err, objects.ErrUnsupported)) {
			t.Errorf("%v: a write returns %v", test, err)
		}
		_, _, err = bucket.GetRange(t.Context(), "a", -8, 8)
		if errors.Is(err, objects.ErrUnreadable) != test.unreadable || (test.unreadable && strings.Contains(err.Error(), "s3:GetObject")) {
			t.Errorf("%v: a read returns %v", test, err)
		}
	}
}

// A service that does not list in name order must be rejected, because a resumed listing would miss entries.
func TestListsInAnotherOrder(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name, more, token := "b", true, "<NextContinuationToken>2</NextContinuationToken>"
		if r.URL.Query().Get("continuation-token") != "" {
			name, more, token = "a", false, ""
		}
		fmt.Fprintf(w, `<ListBucketResult><Name>bucket</Name><IsTruncated>%v</IsTruncated>%s<Contents><Key>%s</Key>
<LastModified>2026-11-22T01:35:00.000Z</LastModified><Size>1</Size></Contents></ListBucketResult>`, more, token, name)
	}))
	t.Cleanup(server.Close)
	bucket := openS3(t, objects.S3Options{
		Endpoint: strings.TrimPrefix(server.URL, "http://"), Bucket: "bucket", Region: "r", Insecure: true, AccessKeyID: "k", SecretAccessKey: "s",
	})
	var names []string
	var fault error
	for entry, err := range bucket.List(t.Context(), objects.ListOptions{}) {
		if err != nil {
			fault = err
			break
		}
		names = append(names, entry.Name)
	}
	if len(names) != 1 || names[0] != "b" || !errors.Is(fault, objects.ErrUnsupported) {
		t.Errorf("%q, %v", names, fault)
	}
}
