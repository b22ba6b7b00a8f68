package objects

import (
	"context"
	"encoding/xml"
	"io"
	"iter"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"
)

// List implements Bucket. It keeps one page in memory.
func (s *S3) List(ctx context.Context, options ListOptions) iter.Seq2[Entry, error] {
	return listPages(ctx, options, s.listPage)
}

func (s *S3) listPage(ctx context.Context, options ListOptions, token string) ([]Entry, string, error) {
	wanted := &wantedPage{token: token}
	var page []Entry
	for found := range s.core.ListObjectsIter(context.WithValue(ctx, wantedPageKey{}, wanted), s.bucket, minio.ListObjectsOptions{
		Prefix: options.Prefix, Recursive: !options.Delimited, StartAfter: options.After, MaxKeys: s.page, FetchOwner: new(false),
	}) {
		if found.Err != nil {
			return nil, "", s.s3Error(ctx, found.Err, operationList, "")
		}
		// The library reports a common prefix as an entry that has only a name.
		common := options.Delimited && strings.HasSuffix(found.Key, "/") && found.LastModified.IsZero()
		page = append(page, Entry{Name: found.Key, Prefix: common, Size: found.Size, Modified: found.LastModified})
	}
	// The library ends a cancelled list without an error.
	if err := ctx.Err(); err != nil {
		return nil, "", s.s3Error(ctx, err, operationList, "")
	}
	return page, wanted.next, nil
}

// wantedPage passes the wanted page token from listPage to the transport singlePage, and holds the state of that one call.
type wantedPage struct {
	token, next string
	requested   bool
}

type wantedPageKey struct{}

// singlePage is a transport that makes the client library fetch exactly one page of a listing, at a given page token. The library
// offers no direct way: its iterator neither takes nor returns a token, and its token-based call takes no context. So listings use
// the iterator, and this transport gives it three responses: a fake empty page that points to the wanted token, the real page, and a
// fake empty last page.
type singlePage struct{ next http.RoundTripper }

func (s singlePage) RoundTrip(request *http.Request) (*http.Response, error) {
	wanted, listing := request.Context().Value(wantedPageKey{}).(*wantedPage)
	if !listing || !request.URL.Query().Has("list-type") {
		return s.next.RoundTrip(request)
	}
	token := request.URL.Query().Get("continuation-token")
	switch {
	case wanted.requested:
		wanted.next = token
		return emptyPage(request, "")
	case token != wanted.token:
		return emptyPage(request, wanted.token)
	}
	wanted.requested = true
	return s.next.RoundTrip(request)
}

func emptyPage(request *http.Request, next string) (*http.Response, error) {
	body, err := xml.Marshal(struct {
		XMLName               xml.Name `xml:"ListBucketResult"`
		IsTruncated           bool
		NextContinuationToken string
	}{IsTruncated: next != "", NextContinuationToken: next})
	if err != nil {
		return nil, err
	}
	return &http.Response{
		StatusCode: http.StatusOK, Header: http.Header{}, Request: request,
		Body: io.NopCloser(strings.NewReader(string(body))), ContentLength: int64(len(body)),
	}, nil
}
