package objects

import (
	"context"
	"iter"
	"net/http/httptrace"
	"strings"

	"github.com/minio/minio-go/v7"
)

// List is Bucket's. It keeps one page in memory.
func (s *S3) List(ctx context.Context, options ListOptions) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		if err := checkList(options); err != nil {
			yield(Entry{}, err)
			return
		}
		list := pagedList{options: options, last: options.After, yield: yield}
		if err := s.list(ctx, &list); err != nil && !list.over {
			yield(Entry{}, s.s3Error(ctx, err, "list", ""))
		}
	}
}

// list fails unless it came to the end.
func (s *S3) list(ctx context.Context, list *pagedList) error {
	// Where a page ends cannot be seen otherwise. Requests are made by the
	// goroutine that asks for the next entry.
	page := 0
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GetConn: func(string) { page++ }})
	noOwner, seen := false, page
	for found := range s.core.ListObjectsIter(traced, s.bucket, minio.ListObjectsOptions{
		Prefix: list.options.Prefix, Recursive: !list.options.Delimited, StartAfter: list.options.After, MaxKeys: s.page, FetchOwner: &noOwner,
	}) {
		// Also if it failed to get another page: what came before is right, and who
		// tries again goes on behind it.
		if page != seen || found.Err != nil {
			if err := list.flush(); err != nil || list.over {
				return err
			}
			seen = page
		}
		if found.Err != nil {
			return found.Err
		}
		// Common prefixes have nothing but their name.
		common := list.options.Delimited && strings.HasSuffix(found.Key, "/") && found.LastModified.IsZero()
		list.add(Entry{Name: found.Key, Prefix: common, Size: found.Size, Modified: found.LastModified})
	}
	// It ends without a word if it was cancelled.
	if err := context.Cause(ctx); err != nil {
		return err
	}
	return list.flush()
}
