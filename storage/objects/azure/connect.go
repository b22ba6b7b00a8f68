//go:build !noazure

package azure

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"github.com/skerrydb/skerry/storage/objects"
	"github.com/skerrydb/skerry/storage/objects/internal/rest"
)

// once makes the Azure library try each request only once, because package objects does the retrying.
var once = policy.RetryOptions{MaxRetries: -1}

// Connect implements objects.Connector. It does not pass on the library's errors about settings, because they may quote
// secrets.
func (o Options) Connect(bucket string, clients objects.Clients) (objects.Service, error) {
	client, err := o.client(bucket, clients)
	if err != nil {
		return nil, err
	}
	address, _, _ := strings.Cut(client.URL(), "?")
	where, err := rest.Address("the address built from storage.azure.account-name and endpoint-suffix (or from connection-string)", address)
	if err != nil {
		return nil, err
	}
	return &service{client, where}, nil
}

func (o Options) client(bucket string, clients objects.Clients) (*container.Client, error) {
	options := &container.ClientOptions{ClientOptions: azcore.ClientOptions{
		Retry: once, Transport: validatingClient{clients.Objects}, PerCallPolicies: []policy.Policy{listStart{}},
	}}
	address := "https://" + o.AccountName + "." + cmp.Or(o.EndpointSuffix, "blob.core.windows.net") + rest.Segment(bucket)
	switch {
	case o.ConnectionString != "":
		client, err := container.NewClientFromConnectionString(strings.TrimSpace(o.ConnectionString), bucket, options)
		if err == nil {
			_, err = url.Parse(client.URL())
		}
		if err != nil {
			return nil, errors.New("storage.azure.connection-string cannot be parsed: " +
				"want AccountName=…;AccountKey=… or BlobEndpoint=…;SharedAccessSignature=…, as Azure shows it")
		}
		return client, nil
	case o.AccountName == "":
		return nil, errors.New("set storage.azure.account-name or storage.azure.connection-string")
	case strings.Contains(o.AccountName+o.EndpointSuffix, "/"):
		return nil, errors.New("storage.azure.account-name and storage.azure.endpoint-suffix are parts of a host name: leave out https:// and slashes")
	case o.AccountKey != "":
		key, err := container.NewSharedKeyCredential(o.AccountName, o.AccountKey)
		if err != nil {
			return nil, errors.New("storage.azure.account-key is not valid base64: copy it exactly as Azure shows it")
		}
		return container.NewClientWithSharedKeyCredential(address, key, options)
	}
	identity, err := o.identity(azcore.ClientOptions{Retry: once, Transport: clients.Tokens})
	if err != nil {
		return nil, err
	}
	return container.NewClient(address, markedCredential{identity}, options)
}

func (o Options) identity(options azcore.ClientOptions) (azcore.TokenCredential, error) {
	switch {
	case o.ClientSecret != "" && (o.TenantID == "" || o.ClientID == ""):
		return nil, errors.New("storage.azure.client-secret needs storage.azure.az-tenant-id and storage.azure.client-id, too")
	case o.ClientSecret != "":
		return azidentity.NewClientSecretCredential(o.TenantID, o.ClientID, o.ClientSecret, &azidentity.ClientSecretCredentialOptions{ClientOptions: options})
	case o.UserAssignedID != "":
		return azidentity.NewManagedIdentityCredential(&azidentity.ManagedIdentityCredentialOptions{
			ClientOptions: options, ID: azidentity.ClientID(o.UserAssignedID),
		})
	}
	return azidentity.NewDefaultAzureCredential(&azidentity.DefaultAzureCredentialOptions{ClientOptions: options})
}

// markedCredential wraps a credential so that its errors have the cause CauseCredentials. The library caches and renews the tokens.
type markedCredential struct{ identity azcore.TokenCredential }

func (m markedCredential) GetToken(ctx context.Context, options policy.TokenRequestOptions) (azcore.AccessToken, error) {
	token, err := m.identity.GetToken(ctx, options)
	if err != nil {
		return token, rest.NoToken(err)
	}
	return token, nil
}

// validatingClient rejects responses that lack Azure's request ID, so that the library does not mistake a proxy's page for an object or
// an empty list.
type validatingClient struct{ client *http.Client }

func (g validatingClient) Do(request *http.Request) (*http.Response, error) {
	return rest.Send(g.client, request, "X-Ms-Request-Id")
}
