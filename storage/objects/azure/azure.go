//go:build !noazure

package azure

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/xml"
	"errors"
	"net/http"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/runtime"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/streaming"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blockblob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"github.com/skerrydb/skerry/storage/objects"
	"github.com/skerrydb/skerry/storage/objects/internal/rest"
)

type service struct {
	container *container.Client
	where     string
}

func (s *service) Describe() objects.Description {
	needs := func(action, letter string) string {
		return "containers/blobs/" + action + " (included in the role Storage Blob Data Contributor), or the permission " +
			letter + " in a shared access signature"
	}
	return objects.Description{Where: s.where, Reserved: `\`, Permissions: objects.Permissions{
		List: needs("read", "l"), Read: needs("read", "r"), Write: needs("write", "w"), Delete: needs("delete", "d"),
	}}
}

var causes = map[string]objects.Cause{
	"ContainerNotFound": objects.CauseMissing, "ContainerBeingDeleted": objects.CauseMissing, "ServerBusy": objects.CauseThrottled,
	"AuthenticationFailed": objects.CauseCredentials, "InvalidAuthenticationInfo": objects.CauseCredentials, "OperationTimedOut": objects.CauseSlow,
	"BlobImmutableDueToPolicy": objects.CauseDenied, "BlobImmutableDueToLegalHold": objects.CauseDenied,
}

// failure converts an Azure error. It keeps only the code and the first line of the message, because the rest may quote
// signatures.
func failure(err error) error {
	failed, ok := errors.AsType[*azcore.ResponseError](err)
	switch {
	case !ok:
		return err
	case failed.ErrorCode == "BlobNotFound":
		return objects.ErrNotFound
	case failed.ErrorCode == "BlobAlreadyExists", failed.ErrorCode == "ConditionNotMet":
		return objects.ErrExists
	}
	var said struct{ Message string }
	if content, err := runtime.Payload(failed.RawResponse); err == nil {
		_ = xml.Unmarshal(content, &said) // if the body cannot be parsed, the error code is enough
	}
	message, _, _ := strings.Cut(said.Message, "\n")
	cause := causes[failed.ErrorCode]
	if strings.Contains(message, "failed to authenticate") { // Azure reports this failure under several error codes
		cause = objects.CauseCredentials
	}
	return &objects.Answer{
		Status: failed.StatusCode, Code: failed.ErrorCode, Message: message, Cause: cause,
		Passing: failed.ErrorCode == "Md5Mismatch" || failed.StatusCode == http.StatusUnauthorized,
	}
}

// directory reports whether a blob represents a directory in a hierarchical namespace.
func directory(response *http.Response) bool {
	return strings.EqualFold(response.Header.Get("X-Ms-Meta-Hdi_isfolder"), "true")
}

func (s *service) Read(ctx context.Context, name string, wanted objects.Span) (response *http.Response, err error) {
	_, err = s.container.NewBlobClient(name).DownloadStream(policy.WithCaptureResponse(ctx, &response),
		&blob.DownloadStreamOptions{Range: blob.HTTPRange{Offset: wanted.Offset, Count: wanted.Length}})
	switch {
	case err != nil:
		return nil, failure(err)
	case response.StatusCode/100 != 2:
		return nil, rest.Foreign(response)
	case directory(response):
		return nil, errors.Join(objects.ErrNotFound, response.Body.Close())
	}
	return response, nil
}

func (s *service) Stat(ctx context.Context, name string) (objects.Attributes, error) {
	var response *http.Response
	_, err := s.container.NewBlobClient(name).GetProperties(policy.WithCaptureResponse(ctx, &response), nil)
	if err == nil && directory(response) {
		err = objects.ErrNotFound
	}
	return rest.Attributes(response, failure(err))
}

func (s *service) Write(ctx context.Context, name string, content []byte, ifAbsent bool) error {
	sum := md5.Sum(content)
	options := &blockblob.UploadOptions{TransactionalValidation: blob.TransferValidationTypeMD5(sum[:])}
	if ifAbsent {
		options.AccessConditions = &blob.AccessConditions{ModifiedAccessConditions: &blob.ModifiedAccessConditions{IfNoneMatch: new(azcore.ETagAny)}}
	}
	_, err := s.container.NewBlockBlobClient(name).Upload(ctx, streaming.NopCloser(bytes.NewReader(content)), options)
	return failure(err)
}

// Remove deletes the blob together with its snapshots, because Azure refuses to delete a blob that still has any.
func (s *service) Remove(ctx context.Context, name string) error {
	_, err := s.container.NewBlobClient(name).Delete(ctx, &blob.DeleteOptions{DeleteSnapshots: new(blob.DeleteSnapshotsOptionTypeInclude)})
	return failure(err)
}
