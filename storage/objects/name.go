package objects

import (
	"fmt"
	"io/fs"
	"path"
	"strings"
)

// temporaryPrefix starts the names of unfinished files. The last element of an object's name must not start with it.
const temporaryPrefix = ".skerry-"

// checkName rejects names that could escape the bucket or are reserved. All backends use the same rule, so that objects can be
// copied between them.
func checkName(name string) error {
	if !fs.ValidPath(name) || name == "." || strings.HasPrefix(path.Base(name), temporaryPrefix) || strings.Contains(name, "\x00") {
		return fmt.Errorf("%w: %q", ErrName, name)
	}
	return nil
}

// checkList rejects prefixes that no valid name can start with.
func checkList(options ListOptions) error {
	prefix := strings.TrimSuffix(options.Prefix, "/")
	if options.Prefix != "" && (prefix == "." || !fs.ValidPath(prefix) || strings.Contains(prefix, "\x00")) {
		return fmt.Errorf("%w: prefix %q", ErrName, options.Prefix)
	}
	return nil
}

// checkLength rejects lengths that are not positive.
func checkLength(length int64) error {
	if length <= 0 {
		return fmt.Errorf("%w: %d", ErrRange, length)
	}
	return nil
}

// bounds resolves an offset and a length to the range [from, to) in an object of the given size.
func bounds(size, offset, length int64) (from, to int64) {
	from = offset
	if offset < 0 {
		from = max(0, size+offset)
	}
	from = min(from, size)
	return from, from + min(length, size-from)
}
