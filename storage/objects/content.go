package objects

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// objectBody is the body of a response to a read, with its position in the object.
type objectBody struct {
	io.ReadCloser
	from     int64 // offset in the object at which the body starts
	to       int64 // offset in the object at which the body ends
	size     int64 // size of the whole object
	modified time.Time
}

// errNoLength is returned for a response without a Content-Length, because there would be no way to tell whether it was truncated.
var errNoLength = fmt.Errorf("%w: the response has no Content-Length: is a proxy using chunked encoding?", ErrUnsupported)

// newObjectBody takes ownership of a response body. length is -1 if it is unknown.
func newObjectBody(body io.ReadCloser, length int64, header http.Header) (answer objectBody, err error) {
	answer = objectBody{ReadCloser: body, to: length, size: length}
	// For an empty object, some services send a Content-Range that ends before it starts.
	if said := header.Get("Content-Range"); said != "" && said != "bytes 0--1/0" {
		if answer.from, answer.to, answer.size, err = contentRange(header); err != nil {
			return objectBody{}, errors.Join(err, body.Close())
		}
	}
	if answer.size < 0 {
		return objectBody{}, errors.Join(errNoLength, body.Close())
	}
	return answer, nil
}

// read returns the object's bytes in [from, to).
func (a objectBody) read(from, to int64) ([]byte, error) {
	if from < a.from || to > a.to {
		return nil, errRangeAnswer
	}
	// Skip the leading bytes if the service sent more than the requested range.
	if _, err := io.CopyN(io.Discard, a, from-a.from); err != nil {
		return nil, cutShort(err)
	}
	content := make([]byte, to-from)
	if _, err := io.ReadFull(a, content); err != nil {
		return nil, cutShort(err)
	}
	return content, nil
}

func cutShort(err error) error {
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("the response body is truncated: %w", err)
}

// contentRange parses a Content-Range header of the form "bytes FROM-LAST/SIZE".
func contentRange(header http.Header) (from, to, size int64, err error) {
	said := header.Get("Content-Range")
	span, whole, _ := strings.Cut(strings.TrimPrefix(said, "bytes "), "/")
	first, last, _ := strings.Cut(span, "-")
	numbers := [3]int64{}
	for i, text := range []string{first, last, whole} {
		if numbers[i], err = strconv.ParseInt(text, 10, 63); err != nil || numbers[i] < 0 {
			return 0, 0, 0, fmt.Errorf("the response has an invalid Content-Range %q", said)
		}
	}
	from, to, size = numbers[0], numbers[1]+1, numbers[2]
	if from > to || to > size {
		return 0, 0, 0, fmt.Errorf("the response has an invalid Content-Range %q", said)
	}
	return from, to, size, nil
}

var errRangeAnswer = errors.New("the response has a different byte range than was requested")
