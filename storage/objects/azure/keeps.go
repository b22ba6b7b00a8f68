//go:build !noazure

package azure

import (
	"context"
	"slices"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"github.com/skerrydb/skerry/storage/objects"
)

// Keeps implements objects.Keeper. Versions and soft deletion are settings of the account, which a container's
// credentials cannot read. So it looks for their traces among the first blobs. Without a trace, they are unknown.
func (s *service) Keeps(ctx context.Context) []objects.Keeping {
	lock := objects.Keeping{By: "an immutability policy or legal hold", Remedy: "workers cannot delete objects: remove the policy or hold"}
	properties, err := s.container.GetProperties(ctx, nil)
	found := lock.If(value(properties.HasImmutabilityPolicy) || value(properties.HasLegalHold), failure(err))

	kept := objects.Keeping{
		By:     "versions or soft deletion",
		Remedy: "shorten the account's retention of deleted blobs, and set a lifecycle rule that deletes previous versions",
	}
	options := &container.ListBlobsFlatOptions{Include: container.ListBlobsInclude{Deleted: true}, MaxResults: new(int32(1000))}
	page, err := s.container.NewListBlobsFlatPager(options).NextPage(ctx)
	trace := func(item *container.BlobItem) bool { return value(item.Deleted) || item.VersionID != nil }
	if err != nil || page.Segment == nil || !slices.ContainsFunc(page.Segment.BlobItems, trace) {
		kept.Unknown = "see the data protection settings of the storage account"
	}
	return append(found, kept)
}
