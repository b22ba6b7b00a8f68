package objects

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strings"
	"syscall"
)

// Cause is why a store fails, in a word that is the same for all backends.
type Cause string

// Causes, each with a remedy of its own.
const (
	CauseDenied      Cause = "denied"      // a permission is missing, or the store is read-only
	CauseCredentials Cause = "credentials" // there are none, or they are wrong or have expired
	CauseClock       Cause = "clock"       // this machine's is too far from the store's
	CauseRegion      Cause = "region"      // the bucket is in another one
	CauseMissing     Cause = "missing"     // there is no such bucket
	CauseThrottled   Cause = "throttled"
	CauseSlow        Cause = "slow"
	CauseFailing     Cause = "failing" // it cannot be reached, or fails in another way
)

var remedies = map[Cause]string{
	CauseDenied:      "grant the permission; if it is granted, look for a policy, a lock or a firewall of the bucket that forbids the request",
	CauseCredentials: "correct or renew the credentials; those in the settings take a restart",
	CauseClock:       "set the machine's clock, and keep it right with NTP",
	CauseRegion:      "set the region and the endpoint of the bucket",
	CauseMissing:     "create the bucket, or correct its name in the settings",
	CauseThrottled:   "see who else loads the bucket, or have its limits raised; to wait longer for it, raise -objects.max-attempts",
	CauseSlow:        "look at the store's load and the network; if it cannot be faster, raise -objects.timeout",
	CauseFailing:     "check the endpoint, the network, the certificates, and whether the store is up",
}

// Remedy says what to do; it is empty for a word that is no cause.
func (c Cause) Remedy() string { return remedies[c] }

// Mark returns an error that reads as err and has this cause.
func (c Cause) Mark(err error) error { return &caused{err, c} }

type caused struct {
	error
	cause Cause
}

func (c *caused) Unwrap() error { return c.error }

// CauseOf tells why an operation of a bucket has failed.
func CauseOf(err error) Cause {
	if known, ok := errors.AsType[*caused](err); ok {
		return known.cause
	}
	switch {
	case errors.Is(err, errTimeout), errors.Is(err, context.DeadlineExceeded):
		return CauseSlow
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return CauseDenied
	}
	return CauseFailing
}

// Report is an error as a text that keeps its cause, for another process: see ParseReport.
func Report(err error) string {
	return fmt.Sprintf("bucket-%s: %s", CauseOf(err), strings.ToValidUTF8(err.Error(), "?"))
}

// ParseReport takes apart what Report wrote; ok is false for any other text.
func ParseReport(report string) (cause Cause, text string, ok bool) {
	code, text, _ := strings.Cut(report, ": ")
	word, ok := strings.CutPrefix(code, "bucket-")
	return Cause(word), text, ok && Cause(word).Remedy() != ""
}

// statusCause is what an HTTP status means where a service's own code says no more.
func statusCause(status int) Cause {
	switch status {
	case http.StatusUnauthorized:
		return CauseCredentials
	case http.StatusForbidden:
		return CauseDenied
	case http.StatusTooManyRequests:
		return CauseThrottled
	}
	return CauseFailing
}

// refusal tells whether the same request would be answered so again. The others
// of the 400s are about time, load, or other requests.
func refusal(status int) bool {
	switch status {
	case http.StatusRequestTimeout, http.StatusConflict, http.StatusTooEarly, http.StatusTooManyRequests, 499:
		return false
	}
	return status/100 == 4 || status/100 == 3
}

// Permissions are a service's names for what operations need.
type Permissions struct{ List, Read, Write, Delete string }

// lacking adds to a denial what the operation needs.
func (p Permissions) lacking(err error, doing string) error {
	needed := p.Read
	switch doing {
	case operationList:
		needed = p.List
	case operationPut:
		needed = p.Write
	case operationDelete:
		needed = p.Delete
	}
	return fmt.Errorf("%w; this needs %s", err, needed)
}
