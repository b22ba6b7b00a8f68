package objects_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/storage/objects"
)

func mockS3(t *testing.T, serve http.HandlerFunc) objects.Bucket {
	server := httptest.NewServer(serve)
	t.Cleanup(server.Close)
	return openS3(t, objects.S3Options{
		Endpoint: server.Listener.Addr().String(), Bucket: "bucket", Region: "r", Insecure: true, AccessKeyID: "k", SecretAccessKey: "s",
	})
}

// Storage tiers count a GET as an access, so a background check would keep every object in the dearest tier.
func TestAttributesReadNoObject(t *testing.T) {
	bucket := mockS3(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodHead {
			t.Errorf("a %s request", r.Method)
		}
		w.Header().Set("ETag", `"e"`)
		http.ServeContent(w, r, "a", time.Now(), strings.NewReader("content"))
	})
	if found, err := bucket.Attributes(t.Context(), "a"); err != nil || found.Size != 7 {
		t.Error(found, err)
	}
}

func TestS3Keeps(t *testing.T) {
	const on = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
	const rule = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix>%s</Prefix></Filter>" +
		"<NoncurrentVersionExpiration><NoncurrentDays>3</NoncurrentDays></NoncurrentVersionExpiration></Rule></LifecycleConfiguration>"
	const lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>"
	for want, settings := range map[string]map[string]string{
		"[]":                      {"versioning": "<VersioningConfiguration/>"},
		"[it is unknown":          {},
		"after 3 days":            {"versioning": on, "lifecycle": fmt.Sprintf(rule, "own/")},
		"unless a lifecycle rule": {"versioning": on, "lifecycle": fmt.Sprintf(rule, "other/")},
		"a locked version":        {"versioning": on, "object-lock": lock},
	} {
		bucket, _ := objects.WithPrefix(mockS3(t, func(w http.ResponseWriter, r *http.Request) {
			body, allowed := settings[strings.Split(r.URL.RawQuery, "=")[0]]
			if !allowed {
				w.WriteHeader(http.StatusForbidden)
			}
			fmt.Fprint(w, body)
		}), "own")
		if got := fmt.Sprint(objects.Keeps(t.Context(), bucket)); !strings.Contains(got, want) {
			t.Errorf("%s, want %q", got, want)
		}
	}
}
