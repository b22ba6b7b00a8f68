package blockfile

import (
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// jsonReader reads JSON objects that are either concatenated or the elements of one array.
type jsonReader struct {
	source  *limitedReader
	decoder *jsontext.Decoder
	inArray bool
	opened  bool // whether the array's opening bracket has been consumed
	count   int
	read    []*metastorev1.BlockMeta // blocks of the last object that have not been returned yet
}

func newJSONReader(r io.Reader, limit int64, inArray bool) *jsonReader {
	source := &limitedReader{r: r, limit: limit}
	return &jsonReader{source: source, decoder: jsontext.NewDecoder(source), inArray: inArray}
}

func (j *jsonReader) next() (*metastorev1.BlockMeta, error) {
	var err error
	for len(j.read) == 0 && err == nil {
		j.source.renew()
		if j.read, err = j.object(); err == nil {
			j.count++
		}
	}
	if err == nil {
		block := j.read[0]
		j.read = j.read[1:]
		return block, nil
	}
	if err == io.EOF {
		return nil, io.EOF
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		// Replace the error, so that the caller does not mistake truncation for a clean end of file.
		err = errors.New("the file ends in the middle of a JSON value")
	} else if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		err = syntax.Err // without the name of Go's package
	}
	return nil, fmt.Errorf("JSON object %d: %w", j.count+1, err)
}

func (j *jsonReader) object() ([]*metastorev1.BlockMeta, error) {
	if j.inArray && !j.opened {
		j.opened = true
		if _, err := j.decoder.ReadToken(); err != nil {
			return nil, err
		}
	}
	if j.inArray && j.decoder.PeekKind() == jsontext.KindEndArray {
		return nil, j.leaveArray()
	}
	object, err := j.decoder.ReadValue()
	if err != nil {
		return nil, err
	}
	return decodeJSON(object)
}

// leaveArray consumes the closing bracket and checks that nothing follows it.
func (j *jsonReader) leaveArray() error {
	if _, err := j.decoder.ReadToken(); err != nil {
		return err
	}
	if _, err := j.decoder.ReadToken(); err != io.EOF {
		return errors.New("unexpected data after the array")
	}
	return io.EOF
}

// limitedReader fails once it has read more bytes than its limit, which bounds the decoder's memory for one JSON object. The caller
// resets the count, by calling renew, before each object.
type limitedReader struct {
	r     io.Reader
	limit int64
	left  int64
}

func (a *limitedReader) renew() { a.left = a.limit }

func (a *limitedReader) Read(p []byte) (int, error) {
	if a.left <= 0 {
		return 0, fmt.Errorf("larger than the limit of %d bytes", a.limit)
	}
	n, err := a.r.Read(p[:min(int64(len(p)), a.left)])
	a.left -= int64(n)
	return n, err
}
