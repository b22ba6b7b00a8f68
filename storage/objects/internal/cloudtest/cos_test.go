//go:build !nocos

package cloudtest

import (
	"crypto/hmac"
	"crypto/sha1"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7/pkg/s3utils"
	"github.com/minio/minio-go/v7/pkg/signer"

	"github.com/skerrydb/skerry/storage/objects"
	"github.com/skerrydb/skerry/storage/objects/cos"
	"github.com/skerrydb/skerry/storage/objects/objectstest"
)

// COS has no emulator. Its listings and errors have S3's format, so this test uses a real S3 server behind a proxy that
// translates signatures and conditional puts.
func TestCOSIsABucket(t *testing.T) {
	server := objectstest.StartS3(t)
	objectstest.Run(t, func(t *testing.T) objects.Bucket {
		s3 := server.Bucket(t)
		proxy := httptest.NewServer(&httputil.ReverseProxy{
			Transport: &http.Transport{DisableKeepAlives: true},
			Rewrite: func(r *httputil.ProxyRequest) {
				if !signedWith("key", r.In) || strings.Contains(r.In.Header.Get("Range"), "=-") {
					t.Errorf("COS would not take %s %s %v", r.In.Method, r.In.URL, r.In.Header)
				}
				path := strings.TrimSuffix("/"+s3.Bucket+r.In.URL.Path, "/")
				r.Out.Host, r.Out.URL = s3.Endpoint, &url.URL{Scheme: "http", Host: s3.Endpoint, Path: path, RawPath: s3utils.EncodePath(path), RawQuery: r.In.URL.RawQuery}
				if r.In.Header.Get("X-Cos-Forbid-Overwrite") == "true" {
					r.Out.Header.Set("If-None-Match", "*")
				}
				r.Out.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
				r.Out = signer.SignV4(*r.Out, s3.AccessKeyID, s3.SecretAccessKey, "", s3.Region)
			},
			ModifyResponse: func(r *http.Response) error {
				r.Header.Set("X-Cos-Request-Id", "1")
				if r.StatusCode == http.StatusPreconditionFailed {
					defer r.Body.Close()
					r.Header.Del("Content-Length")
					r.StatusCode, r.Body = http.StatusConflict, io.NopCloser(strings.NewReader("<Error><Code>FileAlreadyExists</Code></Error>"))
				}
				return nil
			},
		})
		t.Cleanup(proxy.Close)
		return open(t, objects.Options{Remote: &objects.RemoteOptions{Connector: cos.Options{Endpoint: proxy.URL, SecretID: "id", SecretKey: "key"}, PageEntries: 3}})
	})
}

// signedWith reports whether the received request was correctly signed with key.
func signedWith(key string, r *http.Request) bool {
	said, _ := url.ParseQuery(strings.ReplaceAll(r.Header.Get("Authorization"), ";", "%3B"))
	header := r.Header.Clone()
	header.Set("Host", r.Host)
	pairs := func(list string, value func(string) string) string {
		all := url.Values{}
		for _, name := range strings.FieldsFunc(said.Get(list), func(c rune) bool { return c == ';' }) {
			all.Set(name, value(name))
		}
		return strings.ReplaceAll(all.Encode(), "+", "%20")
	}
	mac := func(key, text string) string {
		h := hmac.New(sha1.New, []byte(key))
		h.Write([]byte(text))
		return fmt.Sprintf("%x", h.Sum(nil))
	}
	request := fmt.Appendf(nil, "%s\n%s\n%s\n%s\n", strings.ToLower(r.Method), r.URL.Path,
		pairs("q-url-param-list", r.URL.Query().Get), pairs("q-header-list", header.Get))
	return said.Get("q-signature") == mac(mac(key, said.Get("q-key-time")), fmt.Sprintf("sha1\n%s\n%x\n", said.Get("q-sign-time"), sha1.Sum(request)))
}
