//go:build !nogcs && !noazure && !noswift && !nocos

package cloudtest

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/storage/objects"
	"github.com/skerrydb/skerry/storage/objects/azure"
	"github.com/skerrydb/skerry/storage/objects/gcs"
)

func file(t *testing.T, content string) string {
	name := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

// account sets the account name and the endpoint suffix so that together they form the mock's address.
func (m *mock) account(options azure.Options) azure.Options {
	options.AccountName, options.EndpointSuffix, _ = strings.Cut(m.store.Listener.Addr().String(), ".")
	return options
}

// ownAuthority is an Azure tenant ID for which Azure's library contacts no other host to validate the authority (the token issuer).
const ownAuthority = "adfs"

var identities = map[string]struct {
	connector func(*testing.T, *mock) objects.Connector
	// login is text that the token request must contain.
	login string
}{
	"gcs, pod or machine": {func(_ *testing.T, m *mock) objects.Connector { return m.connectors()["gcs"] }, "/service-accounts/default/token"},
	"gcs, key": {func(t *testing.T, m *mock) objects.Connector {
		key, err := rsa.GenerateKey(rand.Reader, 1024)
		if err != nil {
			t.Fatal(err)
		}
		return gcs.Options{Endpoint: m.store.URL, ServiceAccount: fmt.Sprintf(
			`{"type": "service_account", "client_email": "a@b", "private_key": %q, "token_uri": "%s/token"}`,
			pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}), m.issuer.URL)}
	}, "jwt-bearer"},
	"gcs, federation": {func(t *testing.T, m *mock) objects.Connector {
		t.Setenv("GOOGLE_APPLICATION_CREDENTIALS", file(t, fmt.Sprintf(
			`{"type": "external_account", "audience": "a", "subject_token_type": "jwt", "token_url": "%s/token", "credential_source": {"file": %q}}`,
			m.issuer.URL, file(t, secret))))
		return m.connectors()["gcs"]
	}, "subject_token=" + secret},
	"azure, application": {func(_ *testing.T, m *mock) objects.Connector {
		return m.account(azure.Options{TenantID: ownAuthority, ClientID: "app", ClientSecret: secret})
	}, "client_secret=" + secret},
	"azure, workload identity": {func(t *testing.T, m *mock) objects.Connector {
		t.Setenv("AZURE_TENANT_ID", ownAuthority)
		t.Setenv("AZURE_CLIENT_ID", "pod")
		t.Setenv("AZURE_FEDERATED_TOKEN_FILE", file(t, secret))
		return m.account(azure.Options{})
	}, "client_assertion=" + secret},
	"azure, managed identity": {func(_ *testing.T, m *mock) objects.Connector {
		return m.account(azure.Options{UserAssignedID: "mine" + rand.Text()}) // a unique ID, because the library caches tokens for the whole process
	}, "client_id=mine"},
	"swift": {func(_ *testing.T, m *mock) objects.Connector { return m.connectors()["swift"] }, `"name":"staff"`},
}

// shown reads an object, and returns the token that the store received last.
func (m *mock) shown(t *testing.T, bucket objects.Bucket) string {
	t.Helper()
	if _, err := bucket.Get(t.Context(), "x", 1); err != nil {
		t.Fatal(err)
	}
	requests, _ := m.seen()
	header := requests[len(requests)-1].Header
	return header.Get("X-Auth-Token") + strings.TrimPrefix(header.Get("Authorization"), "Bearer ")
}

func TestTokensComeLateAndAreRenewed(t *testing.T) {
	for name, identity := range identities {
		t.Run(name, func(t *testing.T) {
			m := newMock(t)
			m.serve(reply(200, "x"))
			bucket := m.open(t, identity.connector(t, m))
			m.issueFor(0)
			if _, err := bucket.Get(t.Context(), "x", 1); objects.CauseOf(err) != objects.CauseCredentials || strings.Contains(err.Error(), secret) {
				t.Fatalf("without a token: %v", err)
			}
			m.issueFor(2 * time.Minute)
			first := m.shown(t, bucket)
			if _, logins := m.seen(); first != "token-1" || !strings.Contains(logins[0], identity.login) {
				t.Fatalf("%q after %q", first, logins)
			}
			m.issueFor(time.Hour)
			if strings.HasPrefix(name, "azure") {
				// Azure's library renews an unexpired token only if the token is at least 30 s old or was rejected. So make the
				// store reject the token.
				m.serve(inTurn(xmlError(401, "InvalidAuthenticationInfo", ""), reply(200, "x"), reply(200, "x")))
			}
			for range 2 {
				if got := m.shown(t, bucket); got != "token-2" {
					t.Errorf("two minutes before the end of the first: %q", got)
				}
			}
		})
	}
}

func TestTokensServeUntilTheyAreRefused(t *testing.T) {
	for _, service := range []string{"gcs", "swift"} {
		m := newMock(t)
		m.serve(reply(200, "x"))
		bucket := m.open(t, m.connectors()[service])
		m.issueFor(2 * time.Minute)
		m.shown(t, bucket)
		m.issueFor(0)
		if got := m.shown(t, bucket); got != "token-1" {
			t.Errorf("%s, while no new one can be had: %q", service, got)
		}
		m.issueFor(time.Hour)
		m.serve(inTurn(reply(401, ""), reply(200, "x")))
		if got := m.shown(t, bucket); got != "token-2" {
			t.Errorf("%s, after a refusal: %q", service, got)
		}
	}
}
