package objects

import (
	"bufio"
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
)

// errForeign means that something other than S3 responded, such as an ingress without a backend or a login page. Such a
// response proves nothing about any object.
var errForeign = errors.New("the response did not come from S3: is there a proxy, or another service, at the endpoint?")

const (
	// errorBytesMax limits an error body. S3's errors are a few hundred bytes long.
	errorBytesMax = 64 << 10
	// listHeadBytes is how much of a list response is searched for the root XML element.
	listHeadBytes = 1 << 10
)

// s3Validator is a transport that rejects responses that do not look like S3's. Without it, the client library would treat any 404
// as a missing object, any web page as an empty listing, and any 200 as success. Callers could then delete data that they wrongly
// consider unneeded.
type s3Validator struct {
	bucket string
	next   http.RoundTripper
}

func (g s3Validator) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := g.next.RoundTrip(request)
	// Do not check requests for credentials, which use the same transport but go to other services.
	if err != nil || !g.about(request) {
		return response, err
	}
	if err := g.check(request, response); err != nil {
		return nil, errors.Join(err, response.Body.Close())
	}
	return response, nil
}

// about reports whether a request addresses the bucket or one of its objects.
func (g s3Validator) about(request *http.Request) bool {
	return strings.HasPrefix(request.URL.Path+"/", "/"+g.bucket+"/") || strings.HasPrefix(request.URL.Host, g.bucket+".")
}

func (g s3Validator) check(request *http.Request, response *http.Response) error {
	header := response.Header
	fails := func(lacks string) error {
		return fmt.Errorf("%w It has status %d, type %.64q, and %s", errForeign, response.StatusCode, header.Get("Content-Type"), lacks)
	}
	switch success := response.StatusCode/100 == 2; {
	case response.StatusCode == http.StatusNotFound && request.Method != http.MethodHead: // A GET follows a failed HEAD.
		if said, err := s3ErrorCode(response); err != nil {
			return err
		} else if said == "" {
			return fails("no S3 error code")
		}
	case !success:
	case request.URL.Query().Has("list-type"):
		body := bufio.NewReaderSize(response.Body, listHeadBytes)
		response.Body = rest{body, response.Body}
		if begin, _ := body.Peek(listHeadBytes); !bytes.Contains(begin, []byte("<ListBucketResult")) {
			return fails("no object listing")
		}
	case slices.ContainsFunc([]string{"location", "versioning", "lifecycle", "object-lock"}, request.URL.Query().Has):
	case request.Method == http.MethodDelete:
		if response.StatusCode != http.StatusNoContent && response.ContentLength != 0 {
			return fails("a body, which S3 does not send for a delete")
		}
	case header.Get("ETag") == "":
		return fails("no ETag")
	case request.Method != http.MethodPut && strings.HasPrefix(header.Get("Content-Type"), "text/html") && header.Get("X-Amz-Request-Id") == "":
		return fails("no request ID")
	}
	return nil
}

// s3ErrorCode returns the S3 error code in a response, or "" if the body is not an S3 error. The body can still be read
// afterwards.
func s3ErrorCode(response *http.Response) (string, error) {
	content, err := io.ReadAll(io.LimitReader(response.Body, errorBytesMax))
	if err != nil {
		return "", err
	}
	response.Body = rest{bytes.NewReader(content), response.Body}
	var said struct {
		XMLName xml.Name `xml:"Error"`
		Code    string
	}
	if xml.Unmarshal(content, &said) != nil {
		return "", nil
	}
	return said.Code, nil
}

// rest is a response body that has been partly read for inspection. It returns those first bytes again, and then the remaining ones.
type rest struct {
	io.Reader
	io.Closer
}
