// Package rest has what the clients of the clouds share: requests, the reading of
// answers, and tokens that expire. It repeats nothing.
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

// documentBytesMax is several times a page of 1000 names of the greatest length.
const documentBytesMax = 16 << 20

// Call is a request to a service, without its address and credentials.
type Call struct {
	Method string
	// Path is escaped.
	Path   string
	Query  url.Values
	Header http.Header
	Body   []byte
}

// Request addresses the call.
func (c Call) Request(ctx context.Context, base string) (*http.Request, error) {
	request, err := http.NewRequestWithContext(ctx, c.Method, base+c.Path, bytes.NewReader(c.Body))
	if err != nil {
		return nil, err
	}
	// Not every service takes a plus for a space.
	request.URL.RawQuery = strings.ReplaceAll(c.Query.Encode(), "+", "%20")
	maps.Copy(request.Header, c.Header)
	return request, nil
}

// Segment escapes a name as one part of a path.
func Segment(name string) string { return "/" + strings.ReplaceAll(url.QueryEscape(name), "+", "%20") }

// Path escapes a name but for its slashes.
func Path(name string) string { return strings.ReplaceAll(Segment(name), "%2F", "/") }

// ListQuery asks for a list. Empty values among the others are left out.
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

// Body reads and closes the body of a response, so that its connection serves again.
func Body(response *http.Response) ([]byte, error) {
	defer response.Body.Close()
	return io.ReadAll(io.LimitReader(response.Body, documentBytesMax))
}

// Done ends a call whose answer has nothing to tell.
func Done(response *http.Response, err error) error {
	if err == nil {
		_, err = Body(response)
	}
	return err
}

// Attributes ends a call by HEAD.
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

// Foreign closes a response that somebody else than the service has made. Such an
// answer says nothing about objects.
func Foreign(response *http.Response) error {
	_ = response.Body.Close()
	return fmt.Errorf("an answer with status %d and type %.64q is not the store's: is there a proxy, or another service, at the endpoint?",
		response.StatusCode, response.Header.Get("Content-Type"))
}

// Send makes a request. Success and "not found" count only with a header that marks the
// service's answers. Errors lack the address, which may hold a signature.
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

// Status is that of a service's answer; 0 for other errors.
func Status(err error) int {
	if answer, ok := errors.AsType[*objects.Answer](err); ok {
		return answer.Status
	}
	return 0
}

// Missing is for services that answer 404 for a missing object and a missing bucket
// alike: it turns that into ErrNotFound if the bucket can be listed.
func Missing(ctx context.Context, service objects.Service, name string, err error) error {
	if Status(err) != http.StatusNotFound {
		return err
	}
	_, _, err = service.Page(ctx, objects.ListOptions{Prefix: name}, "", 1)
	switch {
	case err == nil:
		return objects.ErrNotFound
	case Status(err) == http.StatusForbidden:
		// No Answer any more: the permission of the operation itself is not the one that lacks.
		return objects.CauseDenied.Mark(fmt.Errorf("%w: %v; this needs %s", objects.ErrRefused, err, service.Describe().Permissions.List))
	}
	return err
}

// Address checks the address of a service, and returns it without a last slash.
func Address(setting, address string) (string, error) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || u.RawQuery != "" {
		return "", fmt.Errorf("%s is no plain address: want https://HOST, without a user or a query", setting)
	}
	return strings.TrimRight(address, "/"), nil
}
