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

// answered is content on its way.
type answered struct {
	io.ReadCloser
	from     int64 // where in the object the content begins
	to       int64 // where it ends
	size     int64 // of the whole object
	modified time.Time
}

// errNoLength means that nobody could tell whether the content is whole.
var errNoLength = fmt.Errorf("%w: the answer does not say how long the object is: is there a proxy that passes it on in pieces?", ErrUnsupported)

// newAnswered takes over a body of some length, -1 if that is not known.
func newAnswered(body io.ReadCloser, length int64, header http.Header) (answer answered, err error) {
	answer = answered{ReadCloser: body, to: length, size: length}
	// Of an empty object some services answer a range that ends before it begins.
	if said := header.Get("Content-Range"); said != "" && said != "bytes 0--1/0" {
		if answer.from, answer.to, answer.size, err = contentRange(header); err != nil {
			return answered{}, errors.Join(err, body.Close())
		}
	}
	if answer.size < 0 {
		return answered{}, errors.Join(errNoLength, body.Close())
	}
	return answer, nil
}

// read returns the content from one place of the object to another.
func (a answered) read(from, to int64) ([]byte, error) {
	if from < a.from || to > a.to {
		return nil, errRangeAnswer
	}
	// Of services that answer with more than was asked for.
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
	return fmt.Errorf("the content is cut short: %w", err)
}

// contentRange reads "bytes FROM-LAST/SIZE".
func contentRange(header http.Header) (from, to, size int64, err error) {
	said := header.Get("Content-Range")
	span, whole, _ := strings.Cut(strings.TrimPrefix(said, "bytes "), "/")
	first, last, _ := strings.Cut(span, "-")
	numbers := [3]int64{}
	for i, text := range []string{first, last, whole} {
		if numbers[i], err = strconv.ParseInt(text, 10, 63); err != nil || numbers[i] < 0 {
			return 0, 0, 0, fmt.Errorf("the answer is about a range %q", said)
		}
	}
	from, to, size = numbers[0], numbers[1]+1, numbers[2]
	if from > to || to > size {
		return 0, 0, 0, fmt.Errorf("the answer is about a range %q", said)
	}
	return from, to, size, nil
}

var errRangeAnswer = errors.New("the answer is about another range than the one that was asked for")
