//go:build !nocos

package cos

import (
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/tencentyun/cos-go-sdk-v5"

	"github.com/skerrydb/skerry/storage/objects"
	"github.com/skerrydb/skerry/storage/objects/internal/rest"
)

// service implements objects.Service for COS. It uses Tencent's library only to sign requests, because the library's client
// would link its image and video APIs into the binary.
type service struct {
	client  *http.Client
	address string
	options Options
}

// Connect implements objects.Connector.
func (o Options) Connect(bucket string, clients objects.Clients) (objects.Service, error) {
	switch {
	case o.SecretID == "" || o.SecretKey == "":
		return nil, errors.New("set storage.cos.secret-id and storage.cos.secret-key")
	case o.Endpoint != "" && bucket != "":
		return nil, fmt.Errorf("storage.cos.endpoint conflicts with the bucket %q: set either the endpoint, or storage.cos.bucket, app-id and region", bucket)
	case o.Endpoint == "" && (bucket == "" || o.AppID == "" || o.Region == ""):
		return nil, errors.New("set storage.cos.bucket, storage.cos.app-id and storage.cos.region, or else storage.cos.endpoint")
	}
	address, err := rest.Address("storage.cos.endpoint", cmp.Or(o.Endpoint, fmt.Sprintf("https://%s-%s.cos.%s.myqcloud.com", bucket, o.AppID, o.Region)))
	return &service{clients.Objects, address, o}, err
}

func (s *service) Describe() objects.Description {
	return objects.Description{Where: s.address, Permissions: objects.Permissions{
		List: "cos:GetBucket", Read: "cos:GetObject and cos:HeadObject", Write: "cos:PutObject", Delete: "cos:DeleteObject",
	}}
}

var causes = map[string]objects.Cause{
	"NoSuchBucket": objects.CauseMissing, "SlowDown": objects.CauseThrottled, "RequestTimeTooSkewed": objects.CauseClock,
	"InvalidAccessKeyId": objects.CauseCredentials, "SignatureDoesNotMatch": objects.CauseCredentials, "ExpiredToken": objects.CauseCredentials,
}

func (s *service) call(ctx context.Context, call rest.Call) (*http.Response, error) {
	request, err := call.Request(ctx, s.address)
	if err != nil {
		return nil, err
	}
	cos.AddAuthorizationHeader(s.options.SecretID, s.options.SecretKey, "", request, cos.NewAuthTime(time.Hour))
	response, err := rest.Send(s.client, request, "X-Cos-Request-Id")
	if err != nil || response.StatusCode/100 == 2 {
		return response, err
	}
	var said struct{ Code, Message string }
	_ = rest.Decode(response, xml.Unmarshal, &said) // if the body cannot be parsed, the status code is enough
	answer := &objects.Answer{Status: response.StatusCode, Code: said.Code, Message: said.Message, Cause: causes[said.Code]}
	switch {
	case said.Code == "NoSuchKey" && call.Path != "/":
		return nil, objects.ErrNotFound
	case said.Code == "FileAlreadyExists":
		return nil, objects.ErrExists
	case said.Code == "BadDigest", said.Code == "IncompleteBody", said.Code == "RequestTimeout":
		answer.Passing = true
	case said.Message == "Request has expired": // the request was signed a moment ago, so the local clock must be wrong
		answer.Cause = objects.CauseClock
	}
	return nil, answer
}

func (s *service) Read(ctx context.Context, name string, wanted objects.Span) (*http.Response, error) {
	return s.call(ctx, rest.Call{Method: http.MethodGet, Path: rest.Path(name), Header: wanted.Header()})
}

func (s *service) Stat(ctx context.Context, name string) (objects.Attributes, error) {
	found, err := rest.Attributes(s.call(ctx, rest.Call{Method: http.MethodHead, Path: rest.Path(name)}))
	if rest.Status(err) != 0 {
		// The HEAD request failed, but its response has no body and so no error code. Get the error code with a one-byte read.
		if why := rest.Done(s.Read(ctx, name, objects.Span{Length: 1})); why != nil && rest.Status(why) != http.StatusRequestedRangeNotSatisfiable {
			err = why
		}
	}
	return found, err
}

func (s *service) Write(ctx context.Context, name string, content []byte, ifAbsent bool) error {
	sum := md5.Sum(content)
	header := http.Header{"Content-Type": {"application/octet-stream"}, "Content-Md5": {base64.StdEncoding.EncodeToString(sum[:])}}
	if ifAbsent {
		header.Set("X-Cos-Forbid-Overwrite", "true")
	}
	return rest.Done(s.call(ctx, rest.Call{Method: http.MethodPut, Path: rest.Path(name), Header: header, Body: content}))
}

func (s *service) Remove(ctx context.Context, name string) error {
	return rest.Done(s.call(ctx, rest.Call{Method: http.MethodDelete, Path: rest.Path(name)}))
}

func (s *service) Page(ctx context.Context, options objects.ListOptions, token string, entries int) (page []objects.Entry, next string, err error) {
	response, err := s.call(ctx, rest.Call{Method: http.MethodGet, Path: "/", Query: rest.ListQuery(options, map[string]string{
		"marker": cmp.Or(token, options.After), "max-keys": strconv.Itoa(entries),
	})})
	if err != nil {
		return nil, "", err
	}
	var list struct {
		XMLName     xml.Name `xml:"ListBucketResult"`
		IsTruncated bool
		NextMarker  string
		Prefixes    []string `xml:"CommonPrefixes>Prefix"`
		Contents    []struct {
			Key          string
			Size         int64
			LastModified time.Time
		}
	}
	if err := rest.Decode(response, xml.Unmarshal, &list); err != nil {
		return nil, "", err
	}
	for _, item := range list.Contents {
		page = append(page, objects.Entry{Name: item.Key, Size: item.Size, Modified: item.LastModified})
	}
	for _, prefix := range list.Prefixes {
		page = append(page, objects.Entry{Name: prefix, Prefix: true})
	}
	switch {
	case !list.IsTruncated:
		return page, "", nil
	case list.NextMarker == "" && !options.Delimited && len(page) > 0: // As in S3, the last key is then the marker.
		return page, page[len(page)-1].Name, nil
	case list.NextMarker == "":
		return nil, "", errors.New("a truncated listing has no NextMarker")
	}
	return page, list.NextMarker, nil
}

// Keeps implements objects.Keeper. It needs the permission cos:GetBucketVersioning.
func (s *service) Keeps(ctx context.Context) []objects.Keeping {
	var versioning struct {
		XMLName xml.Name `xml:"VersioningConfiguration"`
		Status  string
	}
	response, err := s.call(ctx, rest.Call{Method: http.MethodGet, Path: "/", Query: url.Values{"versioning": {""}}})
	if err == nil {
		err = rest.Decode(response, xml.Unmarshal, &versioning)
	}
	versions := objects.Keeping{By: "versions", Remedy: "set a lifecycle rule with NoncurrentVersionExpiration"}
	return versions.If(versioning.Status != "", err)
}
