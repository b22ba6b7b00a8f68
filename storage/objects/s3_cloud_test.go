package objects_test

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skerrydb/skerry/storage/objects"
)

// recordingS3 starts a TLS server that accepts any signed write, and records the headers of the last request.
func recordingS3(t *testing.T) (objects.S3Options, *atomic.Pointer[http.Header]) {
	last := &atomic.Pointer[http.Header]{}
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		last.Store(&r.Header)
		w.Header().Set("ETag", `"e"`)
		if r.Header.Get("Authorization") == "" {
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	t.Cleanup(server.Close)
	return objects.S3Options{Endpoint: server.Listener.Addr().String(), Bucket: "bucket", Region: "r", InsecureSkipVerify: true}, last
}

func TestS3HeadersOfSettings(t *testing.T) {
	options, last := recordingS3(t)
	options.AccessKeyID, options.SecretAccessKey = "k", "s"
	for encryption, want := range map[objects.S3Encryption]string{
		{}: "||", {Type: "SSE-S3"}: "AES256||", {Type: "SSE-KMS"}: "aws:kms||",
		{Type: "SSE-KMS", KMSKeyID: "key", KMSContext: `{"a": "b"}`}: "aws:kms|key|" + base64.StdEncoding.EncodeToString([]byte(`{"a":"b"}`)),
	} {
		options.Encryption = encryption
		if err := openS3(t, options).Put(t.Context(), "x", nil); err != nil {
			t.Fatal(err)
		}
		const sse = "X-Amz-Server-Side-Encryption"
		if h := last.Load(); h.Get(sse)+"|"+h.Get(sse+"-Aws-Kms-Key-Id")+"|"+h.Get(sse+"-Context") != want {
			t.Errorf("%+v: %v", encryption, h)
		}
	}
	options.SignatureV2 = true
	if err := openS3(t, options).Put(t.Context(), "x", nil); err != nil || !strings.HasPrefix(last.Load().Get("Authorization"), "AWS k:") {
		t.Errorf("old signature: %v, %v", last.Load(), err)
	}
	options.InsecureSkipVerify = false
	if err := openS3(t, options).Put(t.Context(), "x", nil); !strings.Contains(fmt.Sprint(err), "certificate") {
		t.Errorf("unknown certificate: %v", err)
	}
}

func TestS3RolesComeLateAndAreRenewed(t *testing.T) {
	// expires is the expiry time of the next credentials. If it is nil, the request for credentials is rejected.
	var expires atomic.Pointer[time.Time]
	var issued atomic.Int32
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch end := expires.Load(); {
		case end == nil:
			w.WriteHeader(http.StatusForbidden)
		case r.URL.Path == "/latest/api/token", strings.HasSuffix(r.URL.Path, "/security-credentials/"):
			fmt.Fprint(w, "machine")
		case r.FormValue("WebIdentityToken") == "pod":
			fmt.Fprintf(w, `<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleWithWebIdentityResult><Credentials>
				<AccessKeyId>k</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>web-%d</SessionToken><Expiration>%s</Expiration>
				</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`, issued.Add(1), end.Format(time.RFC3339))
		default:
			fmt.Fprintf(w, `{"Code": "Success", "AccessKeyId": "k", "SecretAccessKey": "s", "Token": "%s-%d", "Expiration": %q}`,
				r.Header.Get("Authorization")+r.Header.Get("X-Aws-Ec2-Metadata-Token"), issued.Add(1), end.Format(time.RFC3339))
		}
	}))
	t.Cleanup(issuer.Close)
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") || strings.HasPrefix(name, "MINIO_") {
			t.Setenv(name, "")
		}
	}
	t.Setenv("HOME", t.TempDir())
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", issuer.URL)
	t.Setenv("AWS_ENDPOINT_URL_STS", issuer.URL)
	token := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(token, []byte("pod"), 0o600); err != nil {
		t.Fatal(err)
	}
	for kind, env := range map[string]map[string]string{
		"machine": nil,
		"web":     {"AWS_WEB_IDENTITY_TOKEN_FILE": token, "AWS_ROLE_ARN": "role"},
		"pod":     {"AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": token, "AWS_CONTAINER_CREDENTIALS_FULL_URI": issuer.URL},
	} {
		t.Run(kind, func(t *testing.T) {
			for name, value := range env {
				t.Setenv(name, value)
			}
			options, last := recordingS3(t)
			bucket := openS3(t, options)
			expires.Store(nil)
			issued.Store(0)
			if err := bucket.Put(t.Context(), "x", nil); objects.CauseOf(err) != objects.CauseCredentials {
				t.Errorf("without a role: %v", err)
			}
			// The first credentials expire immediately, and the second ones stay valid.
			for i, want := range []string{"-1", "-2", "-2"} {
				expires.Store(new(time.Now().Add(time.Duration(i) * time.Hour)))
				if err := bucket.Put(t.Context(), "x", nil); err != nil || last.Load().Get("X-Amz-Security-Token") != kind+want {
					t.Errorf("write %d: %v, %v", i, last.Load(), err)
				}
			}
		})
	}
}
