//go:build !nogcs && !noazure && !noswift && !nocos

package cloudtest

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skerrydb/skerry/storage/objects"
	"github.com/skerrydb/skerry/storage/objects/azure"
	"github.com/skerrydb/skerry/storage/objects/cos"
	"github.com/skerrydb/skerry/storage/objects/gcs"
	"github.com/skerrydb/skerry/storage/objects/swift"
)

// secret must never appear in an error message.
const secret = "hush0hush0"

const attempts = 2

// mock is an object store and its token issuers, on loopback. The test's environment is set so that no other credentials can
// be found.
type mock struct {
	store, issuer *httptest.Server

	mu       sync.Mutex
	answer   http.HandlerFunc
	requests []*http.Request
	// The field logins records the token requests. The field lifetime is how long new tokens are valid; if it is 0, token
	// requests are rejected.
	logins   []string
	lifetime time.Duration
}

func newMock(t *testing.T) *mock {
	m := &mock{lifetime: time.Hour}
	m.store, m.issuer = httptest.NewTLSServer(m), httptest.NewServer(m)
	t.Cleanup(m.store.Close)
	t.Cleanup(m.issuer.Close)
	for name, value := range map[string]string{
		"HOME": t.TempDir(), "PATH": "", "GOOGLE_APPLICATION_CREDENTIALS": "", "STORAGE_EMULATOR_HOST": "", "GCE_METADATA_HOST": m.issuer.Listener.Addr().String(),
		"IDENTITY_ENDPOINT": m.issuer.URL + "/token", "IDENTITY_HEADER": secret, "AZURE_AUTHORITY_HOST": m.store.URL,
		"AZURE_TOKEN_CREDENTIALS": "prod", "AZURE_CLIENT_SECRET": "", "AZURE_CLIENT_CERTIFICATE_PATH": "",
	} {
		t.Setenv(name, value)
	}
	return m
}

func (m *mock) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case strings.HasSuffix(r.URL.Path, "/openid-configuration"):
		fmt.Fprintf(w, `{"issuer": "%s/adfs", "authorization_endpoint": "%[1]s/adfs/authorize", "token_endpoint": "%[1]s/adfs/token"}`, m.store.URL)
	case strings.Contains(r.URL.Path, "/token"):
		m.issue(w, r)
	default:
		m.requests = append(m.requests, r)
		m.answer(w, r)
	}
}

// issue serves a token, in a response that is valid for both OAuth and Keystone.
func (m *mock) issue(w http.ResponseWriter, r *http.Request) {
	if m.lifetime == 0 {
		http.Error(w, `{"error": "invalid_grant"}`, http.StatusUnauthorized)
		return
	}
	body, _ := io.ReadAll(r.Body)
	m.logins = append(m.logins, r.URL.String()+" "+string(body))
	token := fmt.Sprint("token-", len(m.logins))
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Subject-Token", token)
	fmt.Fprintf(w, `{"access_token": %q, "token_type": "Bearer", "expires_in": %.0f, "token": {"expires_at": %q,
		"catalog": [{"type": "object-store", "endpoints": [{"interface": "public", "url": "%s/v1/a"}]}]}}`,
		token, m.lifetime.Seconds(), time.Now().Add(m.lifetime).Format(time.RFC3339), m.store.URL)
}

// serve sets the store's handler, and clears the request log.
func (m *mock) serve(answer http.HandlerFunc) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.answer, m.requests = answer, nil
}

func (m *mock) issueFor(lifetime time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lifetime = lifetime
}

func (m *mock) seen() (requests []*http.Request, logins []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.requests, m.logins
}

// reply returns a handler that responds like a real store. headers holds alternating names and values.
func reply(status int, body string, headers ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		for _, mark := range []string{"X-Ms-Request-Id", "X-Trans-Id", "X-Cos-Request-Id", "X-Goog-Generation"} {
			w.Header().Set(mark, "1")
		}
		w.Header().Set("Content-Length", strconv.Itoa(len(body)))
		for i := 0; i < len(headers); i += 2 {
			w.Header().Set(headers[i], headers[i+1])
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}
}

func (m *mock) connectors() map[string]objects.Connector {
	return map[string]objects.Connector{
		"gcs":   gcs.Options{Endpoint: m.store.URL},
		"azure": azure.Options{ConnectionString: "BlobEndpoint=" + m.store.URL + ";SharedAccessSignature=sig=" + secret},
		"swift": swift.Options{AuthURL: m.issuer.URL + "/v3", Username: "u", Password: secret, UserDomainName: "staff"},
		"cos":   cos.Options{Endpoint: m.store.URL, SecretID: "id", SecretKey: secret},
	}
}

func (m *mock) open(t *testing.T, connector objects.Connector) objects.Bucket {
	remote := &objects.RemoteOptions{Connector: confined{connector, m}, Bucket: "b", InsecureSkipVerify: true}
	if _, ok := connector.(cos.Options); ok {
		remote.Bucket = ""
	}
	return open(t, objects.Options{Remote: remote, Retry: objects.RetryOptions{Attempts: attempts, FirstWait: time.Millisecond, ThrottleLimit: -1}})
}

// confined makes token requests trust the mock's certificate, and blocks requests to any other host.
type confined struct {
	connector objects.Connector
	mock      *mock
}

func (c confined) Connect(bucket string, clients objects.Clients) (objects.Service, error) {
	clients.Tokens.Transport = c
	return c.connector.Connect(bucket, clients)
}

func (c confined) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Hostname() != "127.0.0.1" {
		return nil, errors.New("not the mock")
	}
	return c.mock.store.Client().Transport.RoundTrip(r)
}

func names(t *testing.T, bucket objects.Bucket, options objects.ListOptions) (all string, err error) {
	for entry, err := range bucket.List(t.Context(), options) {
		if err != nil {
			return all, err
		}
		all = strings.TrimSpace(all + " " + entry.Name)
	}
	return all, nil
}

// tryAll returns the error of each operation.
func tryAll(t *testing.T, bucket objects.Bucket) map[string]error {
	all := map[string]error{"put": bucket.Put(t.Context(), "x", []byte("x")), "delete": bucket.Delete(t.Context(), "x")}
	_, all["get"] = bucket.Get(t.Context(), "x", 1000)
	_, _, all["range"] = bucket.GetRange(t.Context(), "x", -8, 8)
	_, all["attributes"] = bucket.Attributes(t.Context(), "x")
	_, all["list"] = names(t, bucket, objects.ListOptions{})
	return all
}
