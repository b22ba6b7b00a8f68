package objects

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"
)

// pageEntries is the page size of list requests. It is the maximum that S3 allows.
const pageEntries = 1000

// A pageFunc fetches one page of a list, in any order, and returns the token of the next page.
// The token is empty for the first page and after the last. A page may be empty although more follow.
type pageFunc func(ctx context.Context, options ListOptions, token string) (page []Entry, next string, err error)

// paged is a bucket whose listings can be resumed with a page token.
type paged interface {
	listPage(ctx context.Context, options ListOptions, token string) (page []Entry, next string, err error)
}

type listProgressKey struct{}

// WithListProgress returns a context that makes listings report their progress to the given function. The function is called
// after each page that the store returns, on the goroutine that reads the listing. It is also called before the listing waits for
// throttling to end, with the length of that pause. A caller that watches for stalled listings needs these calls, because a store
// may return many pages without a single entry.
func WithListProgress(ctx context.Context, progress func(pause time.Duration)) context.Context {
	return context.WithValue(ctx, listProgressKey{}, progress)
}

func reportListProgress(ctx context.Context, pause time.Duration) {
	if progress, ok := ctx.Value(listProgressKey{}).(func(time.Duration)); ok {
		progress(pause)
	}
}

// listPages turns a store's pages into a listing that meets the contract of Bucket.List. It keeps one page in memory.
func listPages(ctx context.Context, options ListOptions, fetch pageFunc) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		if err := yieldPages(ctx, options, fetch, yield); err != nil {
			yield(Entry{}, err)
		}
	}
}

func yieldPages(ctx context.Context, options ListOptions, fetch pageFunc, yield func(Entry, error) bool) error {
	if err := checkList(options); err != nil {
		return err
	}
	var last, token, earlierToken string
	for number := 1; ; number++ {
		page, next, err := fetch(ctx, options, token)
		if err != nil {
			return err
		}
		reportListProgress(ctx, 0)
		for _, entry := range sortedEntries(page, options.After) {
			if entry.Name < last {
				return fmt.Errorf("%w: the listing is not sorted (%q comes after %q), so entries would be lost", ErrUnsupported, entry.Name, last)
			}
			// A common prefix may appear on several pages.
			if entry.Name != last && !yield(entry, nil) {
				return nil
			}
			last = entry.Name
		}
		if next == "" {
			return nil
		}
		// Detect page tokens that repeat in a cycle of any length. Each token is compared with one saved token, which is replaced at
		// pages 1, 2, 4, 8 and so on.
		if next == token || next == earlierToken {
			return fmt.Errorf("%w: the listing repeats the same pages in a loop", ErrUnsupported)
		}
		if number&(number-1) == 0 {
			earlierToken = next
		}
		token = next
	}
}

// sortedEntries returns the entries of a page that sort after the given name. It sorts them, because stores list common prefixes
// after all objects. It drops entries with invalid names, such as the empty objects that stand for directories.
func sortedEntries(page []Entry, after string) []Entry {
	page = slices.DeleteFunc(page, func(entry Entry) bool {
		name, slash := strings.CutSuffix(entry.Name, "/")
		return entry.Name <= after || checkName(name) != nil || slash && !entry.Prefix
	})
	slices.SortStableFunc(page, func(a, b Entry) int { return strings.Compare(a.Name, b.Name) })
	return page
}

// pagesOf returns a function that lists any bucket page by page. If the bucket has no page tokens of its own, the last name on a
// page serves as the token for the next page.
func pagesOf(bucket Bucket) pageFunc {
	if store, ok := bucket.(paged); ok {
		return store.listPage
	}
	return func(ctx context.Context, options ListOptions, token string) (page []Entry, next string, err error) {
		options.After = max(options.After, token)
		for entry, err := range bucket.List(ctx, options) {
			if err != nil && len(page) == 0 {
				return nil, "", err
			}
			// The entries before an error are valid, so return them. If the error persists, fetching the next page returns it.
			if err != nil || len(page) == pageEntries {
				return page, page[len(page)-1].Name, nil
			}
			page = append(page, entry)
		}
		return page, "", nil
	}
}
