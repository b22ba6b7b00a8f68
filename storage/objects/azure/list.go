//go:build !noazure

package azure

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"github.com/skerrydb/skerry/storage/objects"
	"github.com/skerrydb/skerry/storage/objects/internal/rest"
)

var errNoList = errors.New("the response contains no listing")

func (s *service) Page(ctx context.Context, options objects.ListOptions, token string, entries int) ([]objects.Entry, string, error) {
	include := container.ListBlobsInclude{Metadata: true}
	if !options.Delimited {
		list, err := s.container.NewListBlobsFlatPager(&container.ListBlobsFlatOptions{
			Include: include, Prefix: optional(options.Prefix), Marker: optional(token), MaxResults: new(int32(entries)),
		}).NextPage(context.WithValue(ctx, listStart{}, startFrom(options)))
		if err != nil || list.Segment == nil {
			return nil, "", cmp.Or(failure(err), errNoList)
		}
		return blobs(list.Segment.BlobItems), value(list.NextMarker), nil
	}
	list, err := s.container.NewListBlobsHierarchyPager("/", &container.ListBlobsHierarchyOptions{
		Include: include, Prefix: optional(options.Prefix), Marker: optional(token), MaxResults: new(int32(entries)),
	}).NextPage(ctx)
	if err != nil || list.Segment == nil {
		return nil, "", cmp.Or(failure(err), errNoList)
	}
	page := blobs(list.Segment.BlobItems)
	for _, prefix := range list.Segment.BlobPrefixes {
		page = append(page, objects.Entry{Name: value(prefix.Name), Prefix: true})
	}
	return page, value(list.NextMarker), nil
}

// listStart is both a context key and a request policy. As a policy, it reads a blob name from the request's context, and adds it
// as the query parameter startFrom before the request is signed. That is needed because this version of the Azure library has a
// StartFrom option, but does not send it.
type listStart struct{}

func (key listStart) Do(request *policy.Request) (*http.Response, error) {
	if name, _ := request.Raw().Context().Value(key).(string); name != "" {
		request.Raw().URL.RawQuery += "&startFrom=" + rest.Segment(name)[1:]
	}
	return request.Next()
}

// startFrom returns a name at which the listing can start without missing an entry. That name may have to be earlier than
// options.After, because Azure accounts with a hierarchical namespace sort "/" before other characters. In such an account, a
// listing that starts at "a-b" would miss "a/b".
func startFrom(options objects.ListOptions) string {
	below, within := strings.CutPrefix(options.After, options.Prefix)
	if low := strings.IndexFunc(below, func(r rune) bool { return r < '/' }); low >= 0 {
		below = below[:low]
	}
	below = strings.TrimRight(below, "/")
	if !within || below == "" {
		return ""
	}
	return options.Prefix + below
}

func blobs(items []*container.BlobItem) (page []objects.Entry) {
	for _, item := range items {
		if !strings.EqualFold(value(item.Metadata["hdi_isfolder"]), "true") {
			about := value(item.Properties)
			page = append(page, objects.Entry{Name: value(item.Name), Size: value(about.ContentLength), Modified: value(about.LastModified)})
		}
	}
	return page
}

func optional(text string) *string {
	if text == "" {
		return nil
	}
	return &text
}

func value[T any](pointer *T) (v T) {
	if pointer != nil {
		v = *pointer
	}
	return v
}
