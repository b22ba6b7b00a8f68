package objects

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
)

// Service sends the requests for one bucket of one cloud's object store. Open wraps it in a Bucket that validates names, sorts
// listings, verifies ranges, and retries failed requests. A Service therefore must not retry on its own.
//
// A Service may return ErrNotFound only if the bucket is known to exist. It may also return ErrExists or an *Answer. Any other
// error counts as transient. Methods are called concurrently.
type Service interface {
	Describe() Description
	// Read returns a successful response with at least the wanted part of an object.
	Read(ctx context.Context, name string, wanted Span) (*http.Response, error)
	Stat(ctx context.Context, name string) (Attributes, error)
	// Write stores an object with one request.
	Write(ctx context.Context, name string, content []byte, ifAbsent bool) error
	Remove(ctx context.Context, name string) error
	// Page returns one page of a listing, and the token of the next page. The page has about the given number of entries, in any
	// order. It may include names that sort at or before options.After. Pass an empty token to get the first page; the last page
	// returns an empty token.
	Page(ctx context.Context, options ListOptions, token string, entries int) (page []Entry, next string, err error)
}

// Description holds the properties that differ between services.
type Description struct {
	// Where names the bucket, without secrets.
	Where       string
	Permissions Permissions
	// Suffixes is true if Read supports negative offsets, which count from the end of the object.
	Suffixes bool
	// Reserved lists the characters that the service does not preserve in names.
	Reserved string
}

// Span is a byte range of an object. A Length of 0 means the whole object. Otherwise, a negative Offset counts from the end of
// the object: an Offset of -n means the last n bytes.
type Span struct{ Offset, Length int64 }

// Header returns the HTTP Range header for the span.
func (s Span) Header() http.Header {
	switch {
	case s.Length == 0:
		return http.Header{}
	case s.Offset < 0:
		return http.Header{"Range": {fmt.Sprintf("bytes=%d", s.Offset)}}
	}
	return http.Header{"Range": {fmt.Sprintf("bytes=%d-%d", s.Offset, s.Offset+s.Length-1)}}
}

// Answer is an error response from the object store itself.
type Answer struct {
	Status        int
	Code, Message string
	// Cause may be empty, in which case it is derived from Status.
	Cause Cause
	// Passing marks the error as transient, even if Status suggests a permanent failure.
	Passing bool
}

func (a *Answer) Error() string {
	message := cmp.Or(a.Message, http.StatusText(a.Status))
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

// Clients holds the HTTP clients that a service must use.
type Clients struct {
	// Objects is the client for the store. It follows no redirects, because they could leak tokens to other hosts.
	Objects *http.Client
	// Tokens is the client for fetching credentials. It always verifies certificates, and has a timeout.
	Tokens *http.Client
}

// RemoteOptions selects a service and one of its buckets.
type RemoteOptions struct {
	Connector Connector
	Bucket    string
	// InsecureSkipVerify accepts any certificate of the store.
	InsecureSkipVerify bool
	// PageEntries is the page size of list requests. The default is 1000.
	PageEntries int
}
