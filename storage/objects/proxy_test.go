package objects_test

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/storage/objects"
)

// clientsOf is a connector that only keeps the clients that a cloud's service would get.
type clientsOf struct{ clients *objects.Clients }

func (c clientsOf) Connect(_ string, clients objects.Clients) (objects.Service, error) {
	*c.clients = clients
	return nil, errors.ErrUnsupported
}

// All servers are mocks on loopback, and the mock proxy forwards nothing.
func TestMetadataServerIsAskedWithoutProxy(t *testing.T) {
	answering := func(name string) *url.URL {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, name) }))
		t.Cleanup(server.Close)
		return &url.URL{Scheme: "http", Host: server.Listener.Addr().String()}
	}
	metadata, login := answering("metadata"), answering("login")
	objects.UseProxy(t, answering("proxy"))
	var clients objects.Clients
	_, err := objects.Open(objects.Options{Remote: &objects.RemoteOptions{Connector: clientsOf{&clients}}}, prometheus.NewRegistry())
	if !errors.Is(err, errors.ErrUnsupported) {
		t.Fatal(err)
	}
	for variable, value := range map[string]string{
		"GCE_METADATA_HOST":                  metadata.Host,
		"AWS_EC2_METADATA_SERVICE_ENDPOINT":  metadata.String() + "/",
		"AWS_CONTAINER_CREDENTIALS_FULL_URI": metadata.String() + "/v1/credentials",
		"IDENTITY_ENDPOINT":                  metadata.String() + "/token",
	} {
		t.Run(variable, func(t *testing.T) {
			t.Setenv(variable, value)
			for address, want := range map[*url.URL]string{metadata: "metadata", login: "proxy"} {
				response, err := clients.Tokens.Get(address.String())
				if err != nil {
					t.Fatal(err)
				}
				defer response.Body.Close()
				if got, err := io.ReadAll(response.Body); err != nil || string(got) != want {
					t.Errorf("answered by %q, want %q: %v", got, want, err)
				}
			}
		})
	}
}
