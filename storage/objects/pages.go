package objects

import (
	"fmt"
	"slices"
	"strings"
)

// pageEntries is how many entries one request asks for: the most there are.
const pageEntries = 1000

// pagedList yields the pages of a service as Bucket promises.
type pagedList struct {
	options ListOptions
	yield   func(Entry, error) bool
	page    []Entry
	last    string // that was yielded, or what to begin after
	over    bool   // the caller wants no more
}

// add takes an entry into the page. It leaves out what is no name, such as the
// empty objects that stand for directories.
func (l *pagedList) add(entry Entry) {
	if checkName(strings.TrimSuffix(entry.Name, "/")) != nil || !entry.Prefix && strings.HasSuffix(entry.Name, "/") {
		return
	}
	l.page = append(l.page, entry)
}

// flush yields a whole page. In it, prefixes follow all objects; over all pages,
// each must come after the one before.
func (l *pagedList) flush() error {
	slices.SortStableFunc(l.page, func(a, b Entry) int { return strings.Compare(a.Name, b.Name) })
	for _, entry := range l.page {
		if entry.Name <= l.last {
			if entry.Name < l.last && l.last != l.options.After {
				return fmt.Errorf("%w: it lists %q after %q: entries would be lost", ErrUnsupported, entry.Name, l.last)
			}
			continue // a prefix of several pages, or of what comes before
		}
		l.last = entry.Name
		if !l.yield(entry, nil) {
			l.over = true
			return nil
		}
	}
	l.page = l.page[:0]
	return nil
}
