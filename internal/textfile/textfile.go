// Package textfile reads text files as editors save them: in UTF-8 or UTF-16, with or without a byte-order mark.
//
// Its errors say how to fix the file, and never quote the content, which may be secret.
package textfile

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Read returns the content of a text file of at most bytesMax bytes. If the file has a byte-order mark, the text is converted to
// UTF-8. Otherwise it is returned unchanged; see Check. A file whose name ends with .gz is decompressed first.
func Read(path string, bytesMax int) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil && looksLikeContent.MatchString(path) {
		return nil, errors.New("the value looks like a key or a token, not a file path: save it in a file, and give that file's path")
	}
	if err != nil {
		return nil, fmt.Errorf("%w: check that the path is right and that this user may read the file", err)
	}
	defer file.Close()
	content, err := readPlain(file, int64(bytesMax)+1)
	if err != nil {
		return nil, err
	}
	if len(content) > bytesMax {
		return nil, fmt.Errorf("%s has more than %d bytes: check that it is the right file", path, bytesMax)
	}
	text, err := decode(content)
	if err != nil {
		return nil, fmt.Errorf("%s %w", path, err)
	}
	return text, nil
}

func readPlain(file *os.File, bytesMax int64) (content []byte, err error) {
	if filepath.Ext(file.Name()) != ".gz" {
		return io.ReadAll(io.LimitReader(file, bytesMax))
	}
	plain, err := gzip.NewReader(file)
	if err == nil {
		content, err = io.ReadAll(io.LimitReader(plain, bytesMax))
	}
	if err != nil {
		return nil, fmt.Errorf("%s is not a whole gzip file (%w): compress it again", file.Name(), err)
	}
	return content, nil
}

// looksLikeContent matches PEM, JSON and tokens. If a user gives such content in place of a file path, error messages must not quote it.
var looksLikeContent = regexp.MustCompile(`-----BEGIN|^\s*\{|\n.|^[\w+=-]{32,}\s*$`)

var errZeros = errors.New("is not text, or is in UTF-16 without a byte-order mark: save it as UTF-8")

func decode(content []byte) ([]byte, error) {
	if bytes.HasPrefix(content, []byte("\x1f\x8b")) {
		return nil, errors.New("is compressed: end its name with .gz")
	}
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), content)
	if err != nil {
		return nil, err
	}
	if bytes.IndexByte(text, 0) >= 0 {
		return nil, errZeros
	}
	// A file that was concatenated from several files may also have byte-order marks at the start of later lines, so remove those too.
	return bytes.ReplaceAll(text, []byte("\n\ufeff"), []byte("\n")), nil
}

// NewReader converts a stream to UTF-8 if it starts with a byte-order mark. Any other stream, including binary data, is passed through.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(transform.Nop))
}

// Check returns an error that names the first line that is not valid UTF-8. Such a file usually has a legacy encoding, which cannot be
// detected.
func Check(text []byte) error {
	for i, line := range bytes.Split(text, []byte("\n")) {
		if !utf8.Valid(line) {
			return fmt.Errorf("line %d is not in UTF-8: save the file as UTF-8", i+1)
		}
	}
	return nil
}
