//go:build !nogcs

package gcs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"cloud.google.com/go/compute/metadata"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/google"

	"github.com/skerrydb/skerry/internal/textfile"
	"github.com/skerrydb/skerry/storage/objects/internal/rest"
)

// scope is the OAuth scope that all credential types accept. IAM roles limit the actual access.
const scope = "https://www.googleapis.com/auth/cloud-platform"

const credentialsBytesMax = 1 << 20

// token searches for credentials in the same places as Google's clients, and repeats the search on every call. It does not use the
// search in Google's library, because that search probes the metadata server only once, and a new pod may not be able to reach the server yet.
func (o Options) token(ctx context.Context, client *http.Client) (rest.Token, error) {
	content := []byte(o.ServiceAccount)
	if len(content) == 0 {
		file := credentialsFile()
		if file == "" {
			return machineToken(ctx, client)
		}
		var err error
		if content, err = textfile.Read(file, credentialsBytesMax); err != nil {
			return rest.Token{}, err
		}
	}
	credentials, err := parseCredentials(context.WithValue(ctx, oauth2.HTTPClient, client), content)
	if err != nil {
		return rest.Token{}, err
	}
	token, err := credentials.TokenSource.Token()
	if err != nil {
		return rest.Token{}, err
	}
	return rest.Token{Value: token.AccessToken, Expires: token.Expiry}, nil
}

func credentialsFile() string {
	if file := os.Getenv("GOOGLE_APPLICATION_CREDENTIALS"); file != "" {
		return file
	}
	home, err := os.UserHomeDir()
	file := filepath.Join(home, ".config", "gcloud", "application_default_credentials.json")
	if _, missing := os.Stat(file); err != nil || missing != nil {
		return ""
	}
	return file
}

// parseCredentials accepts any credential type, because the credentials come from the trusted operator.
func parseCredentials(ctx context.Context, content []byte) (*google.Credentials, error) {
	var head struct{ Type google.CredentialsType }
	if json.Unmarshal(content, &head) != nil || head.Type == "" {
		return nil, errors.New(`want the JSON of a Google key file, with its "type"; the path of such a file belongs in GOOGLE_APPLICATION_CREDENTIALS`)
	}
	return google.CredentialsFromJSONWithType(ctx, content, head.Type, scope)
}

// machineToken fetches a token for the machine's service account or the pod's workload identity.
func machineToken(ctx context.Context, client *http.Client) (rest.Token, error) {
	answer, err := metadata.NewClient(client).GetWithContext(ctx, "instance/service-accounts/default/token")
	if err != nil {
		return rest.Token{}, fmt.Errorf(
			"neither storage.gcs.service-account nor GOOGLE_APPLICATION_CREDENTIALS is set, and the metadata server request failed: %w", err)
	}
	var token oauth2.Token
	if json.Unmarshal([]byte(answer), &token) != nil || token.AccessToken == "" {
		return rest.Token{}, errors.New("the metadata server's response contains no token")
	}
	return rest.Token{Value: token.AccessToken, Expires: time.Now().Add(time.Duration(token.ExpiresIn) * time.Second)}, nil
}
