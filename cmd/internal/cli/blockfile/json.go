package blockfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// jsonReader reads JSON objects that are either concatenated or the elements of one array.
type jsonReader struct {
	source  *limitedReader
	decoder *json.Decoder
	inArray bool
	opened  bool // whether the array's opening bracket has been consumed
	count   int
	read    []*metastorev1.BlockMeta // blocks of the last object that have not been returned yet
}

func newJSONReader(r io.Reader, limit int64, inArray bool) *jsonReader {
	source := &limitedReader{r: r, limit: limit}
	return &jsonReader{source: source, decoder: json.NewDecoder(source), inArray: inArray}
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
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		// Replace the error, so that the caller does not mistake truncation for a clean end of file.
		err = errors.New("the file ends in the middle of a JSON value")
	}
	return nil, fmt.Errorf("JSON object %d: %w", j.count+1, err)
}

func (j *jsonReader) object() ([]*metastorev1.BlockMeta, error) {
	if j.inArray && !j.opened {
		j.opened = true
		if _, err := j.decoder.Token(); err != nil {
			return nil, err
		}
	}
	if j.inArray && !j.decoder.More() {
		return nil, j.leaveArray()
	}
	var object json.RawMessage
	if err := j.decoder.Decode(&object); err != nil {
		if j.inArray && err == io.EOF {
			return nil, io.ErrUnexpectedEOF
		}
		return nil, err
	}
	return decodeJSON(object)
}

// leaveArray consumes the closing bracket and checks that nothing follows it.
func (j *jsonReader) leaveArray() error {
	if _, err := j.decoder.Token(); err != nil {
		if err == io.EOF {
			return io.ErrUnexpectedEOF
		}
		return err
	}
	if _, err := j.decoder.Token(); err != io.EOF {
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
