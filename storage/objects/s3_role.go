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

// s3Role is the role of the pod or the machine. The client library renews its keys when
// four fifths of their time are over, and calls one method at a time.
type s3Role struct {
	credentials.IAM
	last credentials.Value
	// Why there are no keys. The library goes on without any, and S3 then says only
	// that access is denied.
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

// ask follows the variables by which AWS's own clients find these services.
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
