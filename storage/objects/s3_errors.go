package objects

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"
)

// s3Error converts an S3 error to this package's errors. name is the object's name, or empty for an operation on the bucket.
func (s *S3) s3Error(ctx context.Context, err error, doing, name string) error {
	if err == nil {
		return nil
	}
	what := strings.TrimSpace(doing + " " + name)
	if cause := context.Cause(ctx); cause != nil {
		return fmt.Errorf("%s: %s: %w", s.where, what, cause)
	}
	answer := minio.ToErrorResponse(err)
	if known := classify(&Answer{Status: answer.StatusCode, Code: answer.Code, Message: answer.Message}, doing); known != nil {
		return fmt.Errorf("%s: %s: %w", s.where, what, known)
	}
	switch status := answer.StatusCode; {
	case answer.Code == minio.NoSuchKey && name != "":
		return fmt.Errorf("%w: %s", ErrNotFound, name)
	case status == http.StatusPreconditionFailed:
		return fmt.Errorf("%w: %s", ErrExists, name)
	case status == http.StatusNotImplemented:
		err = fmt.Errorf("%w: %w", ErrUnsupported, err)
	case keyErrors[answer.Code]:
		// Make the next attempt reload the credentials.
		s.keys.Expire()
	case transientErrors[answer.Code]:
	case refusal(status):
		err = fmt.Errorf("%w: %s (%s, status %d)", ErrRefused, answer.Message, answer.Code, status)
	}
	return fmt.Errorf("%s: %s: %w", s.where, what, s.explain(err, answer, doing))
}

// explain marks an error with its cause, and adds hints such as the bucket's region or the missing permission.
func (s *S3) explain(err error, answer minio.ErrorResponse, doing string) error {
	if answer.StatusCode == 0 {
		return err
	}
	cause := cmp.Or(s3Causes[answer.Code], statusCause(answer.StatusCode))
	malformed := answer.Code == "AuthorizationHeaderMalformed"
	switch noKeys := s.role.fault.Load(); {
	case cause == CauseRegion, answer.StatusCode == http.StatusMovedPermanently, malformed && strings.Contains(answer.Message, "region"):
		cause = CauseRegion
		if answer.Region != "" {
			err = fmt.Errorf("%w; the bucket is in the region %.64s", err, answer.Region)
		}
	case keyErrors[answer.Code], malformed:
		cause = CauseCredentials
	case cause == CauseDenied && noKeys != nil && s.keys.IsExpired():
		cause, err = CauseCredentials, fmt.Errorf("%w; no access key is set, and no IAM role credentials are available: %.300v", err, *noKeys)
	case cause == CauseDenied:
		err = s.permissions.withPermission(err, doing)
	}
	return s.skew.explain(cause, err)
}

var s3Causes = map[string]Cause{
	"NoSuchBucket": CauseMissing, "SignatureDoesNotMatch": CauseCredentials, "RequestTimeTooSkewed": CauseClock,
	"PermanentRedirect": CauseRegion, "InvalidRegion": CauseRegion, "IllegalLocationConstraintException": CauseRegion,
	"SlowDown": CauseThrottled, "Throttling": CauseThrottled, "ThrottlingException": CauseThrottled,
	"RequestThrottled": CauseThrottled, "RequestLimitExceeded": CauseThrottled,
	"SlowDownRead": CauseThrottled, "SlowDownWrite": CauseThrottled, // MinIO uses these two codes
}

// keyErrors are the error codes for credentials that have expired, or that are so new that S3 does not know them yet.
var keyErrors = map[string]bool{
	"ExpiredToken": true, "ExpiredTokenException": true, "TokenRefreshRequired": true, "InvalidToken": true, "InvalidAccessKeyId": true,
}

// transientErrors are error codes that are transient, even with a 4xx status: timeouts, throttling and corruption in transit.
// AuthorizationHeaderMalformed is included because the client library learns the right region from that error, so a retry can succeed.
var transientErrors = map[string]bool{
	"RequestTimeout": true, "RequestExpired": true, "IncompleteBody": true, "BadDigest": true, "XAmzContentSHA256Mismatch": true,
	"Throttling": true, "ThrottlingException": true, "RequestThrottled": true, "RequestLimitExceeded": true, "SlowDown": true,
	"InternalError": true, "ServiceUnavailable": true, "OperationAborted": true, "AuthorizationHeaderMalformed": true,
}

func invalidRange(err error) bool {
	return minio.ToErrorResponse(err).StatusCode == http.StatusRequestedRangeNotSatisfiable
}
