package objects

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/encrypt"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// S3Options configures a bucket in S3 or a compatible service. Endpoint and Bucket are required.
type S3Options struct {
	// Endpoint is HOST or HOST:PORT.
	Endpoint string
	Bucket   string
	// Region is the bucket's region. If it is empty, the client asks S3 for the region, and that request needs an additional permission.
	Region string
	// Insecure uses HTTP instead of HTTPS.
	Insecure bool
	Lookup   S3Lookup
	// AccessKeyID and SecretAccessKey take precedence over CredentialsFile. If neither is set, credentials come from the
	// environment, the user's AWS files, or the role of the pod or machine.
	AccessKeyID, SecretAccessKey string
	// CredentialsFile is the path of an AWS credentials file, whose [default] section is used. It is reloaded when it changes.
	CredentialsFile string
	// PageEntries is the page size of list requests. The default and the maximum are 1000.
	PageEntries int
	// InsecureSkipVerify accepts any certificate of the store.
	InsecureSkipVerify bool
	// SignatureV2 uses the legacy signature version 2. It requires AccessKeyID.
	SignatureV2 bool
	Encryption  S3Encryption
}

// S3Lookup selects whether the bucket name goes in the URL's host or in its path.
type S3Lookup string

// Ways of addressing a bucket.
const (
	S3LookupAuto        S3Lookup = "auto"
	S3LookupPath        S3Lookup = "path-style"
	S3LookupVirtualHost S3Lookup = "virtual-hosted"
)

var s3Lookups = map[S3Lookup]minio.BucketLookupType{
	"": minio.BucketLookupAuto, S3LookupAuto: minio.BucketLookupAuto,
	S3LookupPath: minio.BucketLookupPath, S3LookupVirtualHost: minio.BucketLookupDNS,
}

// S3 is a bucket in S3 or a compatible service. It does not retry; see Retrying.
type S3 struct {
	core   *minio.Core
	keys   *credentials.Credentials
	bucket string
	where  string
	page   int // page size of list requests

	role        *s3Role
	skew        *skew
	encryption  encrypt.ServerSide
	permissions Permissions
}

var _ Bucket = (*S3)(nil)

// OpenS3 returns a client for a bucket. It sends no request; use Check to test the connection.
func OpenS3(options S3Options, metrics prometheus.Registerer) (*S3, error) {
	// Strip any user:password@ from the endpoint. It is never sent, and must not appear in messages.
	options.Endpoint = options.Endpoint[strings.LastIndex(options.Endpoint, "@")+1:]
	lookup, known := s3Lookups[options.Lookup]
	switch {
	case options.Endpoint == "":
		return nil, errors.New("the endpoint is missing")
	case strings.Contains(options.Endpoint, "/"):
		return nil, fmt.Errorf("the endpoint is %q: want HOST or HOST:PORT, without https://", options.Endpoint)
	case options.Bucket == "" || strings.ContainsAny(options.Bucket, "/ "):
		return nil, fmt.Errorf("the bucket's name is %q: want a non-empty name without slashes or spaces", options.Bucket)
	case strings.HasSuffix(options.Bucket, "--x-s3"):
		return nil, fmt.Errorf("%q is an S3 directory bucket, which lists objects neither in order nor by any prefix, "+
			"as restores and dead letters need: use a general purpose bucket", options.Bucket)
	case !known:
		return nil, fmt.Errorf("unknown bucket lookup type %q", options.Lookup)
	case (options.AccessKeyID == "") != (options.SecretAccessKey == ""):
		return nil, errors.New("an access key needs its ID and its secret: one of them is missing")
	case options.SignatureV2 && options.AccessKeyID == "":
		return nil, errors.New("signature version 2 needs an access key in the settings: set an access key, or use signature version 4")
	}
	encryption, err := options.Encryption.headers()
	if err != nil {
		return nil, err
	}
	transport, err := s3Transport(options, metrics)
	if err != nil {
		return nil, err
	}
	role, skew := newS3Role(), &skew{}
	keys := s3Credentials(options, role)
	core, err := minio.NewCore(options.Endpoint, &minio.Options{
		Creds: keys, Secure: !options.Insecure, Region: options.Region, BucketLookup: lookup,
		// Disable the library's retries. They would repeat conditional puts that may already have succeeded, and they would not
		// retry a response with a truncated body.
		MaxRetries: 1,
		Transport:  singlePage{timeRecorder{skew, transport}},
	})
	if err != nil {
		return nil, err
	}
	return &S3{
		core: core, keys: keys, bucket: options.Bucket, where: "s3://" + options.Bucket + " at " + options.Endpoint, page: cmp.Or(options.PageEntries, pageEntries),
		role: role, skew: skew, encryption: encryption, permissions: options.Encryption.permissions(),
	}, nil
}

// s3Transport returns a transport tuned for many small requests to one host. It counts the requests, because S3 bills for
// them.
func s3Transport(options S3Options, metrics prometheus.Registerer) (http.RoundTripper, error) {
	transport, err := minio.DefaultTransport(!options.Insecure)
	if err != nil {
		return nil, err
	}
	transport.DialContext = dialContext
	transport.MaxIdleConnsPerHost = 128
	if !options.Insecure {
		transport.TLSClientConfig.InsecureSkipVerify = options.InsecureSkipVerify
	}
	requests := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "skerry_objects_s3_requests_total", Help: "Requests to S3 that got a response, by HTTP method and status.",
	}, []string{"method", "code"})
	if err := metrics.Register(requests); err != nil {
		return nil, err
	}
	return s3Validator{options.Bucket, promhttp.InstrumentRoundTripperCounter(requests, transport)}, nil
}

// String returns the bucket's name and endpoint.
func (s *S3) String() string { return s.where }
