package objects

import (
	"errors"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// s3Role provides the credentials of the pod's or machine's IAM role. The client library renews the credentials after 80% of
// their lifetime, and never calls s3Role's methods concurrently.
type s3Role struct {
	credentials.IAM
	last credentials.Value
	// fault records why no credentials could be fetched. The reason would otherwise be lost: the library continues anonymously,
	// and S3 then reports only "access denied".
	fault atomic.Pointer[error]
}

func newS3Role() *s3Role {
	return &s3Role{IAM: credentials.IAM{Client: &http.Client{Transport: newTransport(false), Timeout: tokenTimeout}}}
}

func (r *s3Role) Retrieve() (credentials.Value, error) { return r.RetrieveWithCredContext(nil) }

func (r *s3Role) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	value, err := r.ask(cc)
	if err == nil {
		r.last = value
	} else if !time.Now().Before(r.last.Expiration) {
		r.fault.Store(&err)
		return value, err
	}
	r.fault.Store(nil)
	return r.last, nil
}

// ask fetches the role's credentials. It honours the same environment variables as AWS's own clients.
func (r *s3Role) ask(cc *credentials.CredContext) (credentials.Value, error) {
	switch {
	case os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE") != "":
		r.Endpoint = os.Getenv("AWS_ENDPOINT_URL_STS")
	case os.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") != "", os.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI") != "":
	case strings.EqualFold(os.Getenv("AWS_EC2_METADATA_DISABLED"), "true"):
		return credentials.Value{}, errors.New("AWS_EC2_METADATA_DISABLED is set")
	default:
		r.Endpoint = strings.TrimSuffix(os.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"), "/")
	}
	return r.IAM.RetrieveWithCredContext(cc)
}
