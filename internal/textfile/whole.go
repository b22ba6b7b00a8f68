package textfile

import (
	"bytes"
	"errors"
	"fmt"
)

// WholeYAML returns an error if a YAML file looks half written: it has no content, or its last key has no value. A file
// that was cut after a complete entry cannot be told from a shorter one.
func WholeYAML(text []byte) error {
	var last []byte
	var number, lastNumber int
	for line := range bytes.Lines(text) {
		number++
		line, _, _ = bytes.Cut(line, []byte(" #"))
		line = bytes.TrimSpace(line)
		if len(line) > 0 && line[0] != '#' && string(line) != "---" {
			last = line
			lastNumber = number
		}
	}
	if last == nil {
		return errors.New("the file is empty, as if it were still being written: if that is meant, write {}")
	}
	if bytes.HasSuffix(last, []byte(":")) || string(last) == "-" {
		return fmt.Errorf("line %d: the file ends without a value, as if it were half written: "+
			"remove the line, or write [] for an empty list and {} for no keys", lastNumber)
	}
	return nil
}

// LostLineBreak reports whether a file ends in the middle of a line, although its earlier version did not.
func LostLineBreak(before, now []byte) bool {
	closed := bytes.HasSuffix(now, []byte("\n")) || bytes.HasSuffix(now, []byte("}"))
	return bytes.HasSuffix(before, []byte("\n")) && !closed
}
