// Package rest holds the code that the cloud clients share: building requests, reading responses, and renewing tokens. It does
// not retry.
package rest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"

	"github.com/skerrydb/skerry/storage/objects"
)

// documentBytesMax limits a response body. It is several times the size of a page with 1000 names of maximum length.
const documentBytesMax = 16 << 20

// Call is a request to a service, without its address and credentials.
type Call struct {
	Method string
	// Path must already be URL-escaped.
	Path   string
	Query  url.Values
	Header http.Header
	Body   []byte
}

// Request builds the HTTP request for the call, relative to the URL base.
func (c Call) Request(ctx context.Context, base string) (*http.Request, error) {
	request, err := http.NewRequestWithContext(ctx, c.Method, base+c.Path, bytes.NewReader(c.Body))
	if err != nil {
		return nil, err
	}
	// Encode spaces as %20, because not every service accepts "+".
	request.URL.RawQuery = strings.ReplaceAll(c.Query.Encode(), "+", "%20")
	maps.Copy(request.Header, c.Header)
	return request, nil
}

// Segment escapes a name as one part of a path.
func Segment(name string) string { return "/" + strings.ReplaceAll(url.QueryEscape(name), "+", "%20") }

// Path escapes a name as a URL path, and keeps its slashes.
func Path(name string) string { return strings.ReplaceAll(Segment(name), "%2F", "/") }

// ListQuery builds the query parameters of a list request. It adds the parameters in the given map, and omits empty values.
func ListQuery(options objects.ListOptions, others map[string]string) url.Values {
	query := url.Values{"prefix": {options.Prefix}}
	if options.Delimited {
		query.Set("delimiter", "/")
	}
	for name, value := range others {
		query.Set(name, value)
	}
	maps.DeleteFunc(query, func(_ string, values []string) bool { return values[0] == "" })
	return query
}

// Decode reads and closes the body of a response.
func Decode(response *http.Response, unmarshal func([]byte, any) error, into any) error {
	content, err := Body(response)
	if err == nil && unmarshal(content, into) != nil {
		return Foreign(response)
	}
	return err
}

// Body reads and closes the body of a response, so that the connection can be reused.
func Body(response *http.Response) ([]byte, error) {
	defer response.Body.Close()
	return io.ReadAll(io.LimitReader(response.Body, documentBytesMax))
}

// Done drains and closes a response whose body is not needed.
func Done(response *http.Response, err error) error {
	if err == nil {
		_, err = Body(response)
	}
	return err
}

// Attributes extracts an object's attributes from the response to a HEAD request.
func Attributes(response *http.Response, err error) (objects.Attributes, error) {
	if err := Done(response, err); err != nil {
		return objects.Attributes{}, err
	}
	modified, err := http.ParseTime(response.Header.Get("Last-Modified"))
	if err != nil {
		return objects.Attributes{}, Foreign(response)
	}
	return objects.Attributes{Size: response.ContentLength, Modified: modified}, nil
}

// Foreign closes a response that did not come from the object store (a proxy's page, for example), and returns an error. Such
// a response proves nothing about any object.
func Foreign(response *http.Response) error {
	_ = response.Body.Close()
	return fmt.Errorf("a response with status %d and type %.64q did not come from the object store: is there a proxy, or another service, at the endpoint?",
		response.StatusCode, response.Header.Get("Content-Type"))
}

// Send sends a request. The last argument names a header that shows that a response came from the service. A 2xx or 404 response is
// accepted only if it has that header. Errors omit the URL, because the URL may contain a signature.
func Send(client *http.Client, request *http.Request, mark string) (*http.Response, error) {
	response, err := client.Do(request)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err
	}
	if err != nil {
		return nil, err
	}
	if (response.StatusCode/100 == 2 || response.StatusCode == http.StatusNotFound) && response.Header.Get(mark) == "" {
		return nil, Foreign(response)
	}
	return response, nil
}

// Status returns the HTTP status of an *objects.Answer error, or 0 for any other error.
func Status(err error) int {
	if answer, ok := errors.AsType[*objects.Answer](err); ok {
		return answer.Status
	}
	return 0
}

// Missing converts a 404 error to ErrNotFound if the bucket can be listed. It is for services that return the same 404 for a
// missing object and a missing bucket.
func Missing(ctx context.Context, service objects.Service, name string, err error) error {
	if Status(err) != http.StatusNotFound {
		return err
	}
	_, _, err = service.Page(ctx, objects.ListOptions{Prefix: name}, "", 1)
	switch {
	case err == nil:
		return objects.ErrNotFound
	case Status(err) == http.StatusForbidden:
		// The listing was denied, so name the permission for listing. Format the error with %v instead of wrapping it. If the caller
		// found an *objects.Answer inside, the caller would report the permission of the original operation as missing.
		return objects.CauseDenied.Mark(fmt.Errorf("%w: %v; this needs %s", objects.ErrRefused, err, service.Describe().Permissions.List))
	}
	return err
}

// Address validates a service's URL, and returns it without trailing slashes.
func Address(setting, address string) (string, error) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || u.RawQuery != "" {
		return "", fmt.Errorf("%s is not a valid URL: want https://HOST, without a user name or a query string", setting)
	}
	return strings.TrimRight(address, "/"), nil
}
