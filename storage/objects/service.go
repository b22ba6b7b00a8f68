package objects

import (
	"context"
	"fmt"
	"net/http"
)

// Service makes the requests of one cloud's object store, for one bucket. Open makes a
// Bucket of it: names are checked, lists are put in order, ranges are verified and
// failures are tried again there. So a service tries everything once.
//
// Its errors are ErrNotFound only if the bucket is known to exist, ErrExists, an
// *Answer, or any other, which counts as passing. Methods are called concurrently.
type Service interface {
	Describe() Description
	// Read returns a successful response with at least the wanted part of an object.
	Read(ctx context.Context, name string, wanted Span) (*http.Response, error)
	Stat(ctx context.Context, name string) (Attributes, error)
	// Write stores an object with one request.
	Write(ctx context.Context, name string, content []byte, ifAbsent bool) error
	Remove(ctx context.Context, name string) error
	// Page returns about so many entries of a list, in any order, and the token of
	// the next page. The token is empty for the first page and after the last. It may
	// return entries that are not after options.After.
	Page(ctx context.Context, options ListOptions, token string, entries int) (page []Entry, next string, err error)
}

// Description is what differs between services, beside their requests.
type Description struct {
	// Where names the bucket, without secrets.
	Where       string
	Permissions Permissions
	// Suffixes tells whether Read takes negative offsets.
	Suffixes bool
	// Reserved are characters that the service does not keep in names.
	Reserved string
}

// Span is a part of an object: all of it if Length is 0, else all of its end if Offset
// is negative.
type Span struct{ Offset, Length int64 }

// Header returns what asks for the span in HTTP.
func (s Span) Header() http.Header {
	switch {
	case s.Length == 0:
		return http.Header{}
	case s.Offset < 0:
		return http.Header{"Range": {fmt.Sprintf("bytes=%d", s.Offset)}}
	}
	return http.Header{"Range": {fmt.Sprintf("bytes=%d-%d", s.Offset, s.Offset+s.Length-1)}}
}

// Answer is an error that a service itself has answered.
type Answer struct {
	Status        int
	Code, Message string
	// Cause is empty where the status tells it.
	Cause Cause
	// Passing is set if another attempt may succeed though the status says otherwise.
	Passing bool
}

func (a *Answer) Error() string {
	message := a.Message
	if message == "" {
		message = http.StatusText(a.Status)
	}
	if a.Code == "" {
		return fmt.Sprintf("%.500s (status %d)", message, a.Status)
	}
	return fmt.Sprintf("%.500s (%.64s, status %d)", message, a.Code, a.Status)
}

// Connector holds the settings of a service.
type Connector interface {
	// Connect checks the settings. It makes no request.
	Connect(bucket string, clients Clients) (Service, error)
}

// Clients are what a service makes its requests with.
type Clients struct {
	// Objects follows no redirects: they would take tokens to other hosts.
	Objects *http.Client
	// Tokens is for credentials. It always verifies certificates, and has a time-out.
	Tokens *http.Client
}

// RemoteOptions say which bucket of which service.
type RemoteOptions struct {
	Connector Connector
	Bucket    string
	// InsecureSkipVerify accepts any certificate of the store.
	InsecureSkipVerify bool
	// PageEntries is as in S3Options.
	PageEntries int
}
