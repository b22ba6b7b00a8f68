package objects

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"
)

// s3Error translates what S3 answered. It is about an object, or about the
// bucket if name is empty.
func (s *S3) s3Error(ctx context.Context, err error, doing, name string) error {
	if err == nil {
		return nil
	}
	what := strings.TrimSpace(doing + " " + name)
	if cause := context.Cause(ctx); cause != nil {
		return fmt.Errorf("%s: %s: %w", s.where, what, cause)
	}
	answer := minio.ToErrorResponse(err)
	switch status := answer.StatusCode; {
	case answer.Code == minio.NoSuchKey && name != "":
		return fmt.Errorf("%w: %s", ErrNotFound, name)
	case status == http.StatusPreconditionFailed:
		return fmt.Errorf("%w: %s", ErrExists, name)
	case status == http.StatusNotImplemented:
		err = fmt.Errorf("%w: %w", ErrUnsupported, err)
	case keyErrors[answer.Code]:
		// The next attempt takes the keys from their source again.
		s.keys.Expire()
	case passingErrors[answer.Code]:
	case refusal(status):
		err = fmt.Errorf("%w: %s (%s, status %d)", ErrRefused, answer.Message, answer.Code, status)
	}
	return fmt.Errorf("%s: %s: %w", s.where, what, s.explain(err, answer, doing))
}

// explain gives an error its cause, and adds what S3 does not say.
func (s *S3) explain(err error, answer minio.ErrorResponse, doing string) error {
	if answer.StatusCode == 0 {
		return err
	}
	cause := cmp.Or(s3Causes[answer.Code], statusCause(answer.StatusCode))
	malformed := answer.Code == "AuthorizationHeaderMalformed"
	switch noKeys := s.role.fault.Load(); {
	case cause == CauseRegion, answer.StatusCode == http.StatusMovedPermanently, malformed && strings.Contains(answer.Message, "region"):
		if cause = CauseRegion; answer.Region != "" {
			err = fmt.Errorf("%w; the bucket is in the region %.64s", err, answer.Region)
		}
	case keyErrors[answer.Code], malformed:
		cause = CauseCredentials
	case cause == CauseDenied && noKeys != nil && s.keys.IsExpired():
		cause, err = CauseCredentials, fmt.Errorf("%w; no access key is set, and no role can be had: %.300v", err, *noKeys)
	case cause == CauseDenied:
		err = s.permissions.lacking(err, doing)
	}
	return s.skew.explain(cause, err)
}

var s3Causes = map[string]Cause{
	"NoSuchBucket": CauseMissing, "SignatureDoesNotMatch": CauseCredentials, "RequestTimeTooSkewed": CauseClock,
	"PermanentRedirect": CauseRegion, "InvalidRegion": CauseRegion, "IllegalLocationConstraintException": CauseRegion,
	"SlowDown": CauseThrottled, "Throttling": CauseThrottled, "ThrottlingException": CauseThrottled, "RequestThrottled": CauseThrottled, "RequestLimitExceeded": CauseThrottled,
	"SlowDownRead": CauseThrottled, "SlowDownWrite": CauseThrottled, // MinIO's
}

// keyErrors are about keys that are being replaced, or were not yet known everywhere.
var keyErrors = map[string]bool{
	"ExpiredToken": true, "ExpiredTokenException": true, "TokenRefreshRequired": true, "InvalidToken": true, "InvalidAccessKeyId": true,
}

// passingErrors have statuses of requests that are wrong, but are about time, load, or
// what became of the request on its way. Of a wrong region the client library has learned
// the right one.
var passingErrors = map[string]bool{
	"RequestTimeout": true, "RequestExpired": true, "IncompleteBody": true, "BadDigest": true, "XAmzContentSHA256Mismatch": true,
	"Throttling": true, "ThrottlingException": true, "RequestThrottled": true, "RequestLimitExceeded": true, "SlowDown": true,
	"InternalError": true, "ServiceUnavailable": true, "OperationAborted": true, "AuthorizationHeaderMalformed": true,
}

func invalidRange(err error) bool {
	return minio.ToErrorResponse(err).StatusCode == http.StatusRequestedRangeNotSatisfiable
}
