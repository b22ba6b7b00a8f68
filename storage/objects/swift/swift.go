//go:build !noswift

package swift

import (
	"cmp"
	"context"
	"crypto/md5"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/ncw/swift/v2"

	"github.com/skerrydb/skerry/storage/objects"
	"github.com/skerrydb/skerry/storage/objects/internal/rest"
)

// statusRateLimited is Swift's non-standard HTTP status for throttling.
const statusRateLimited = 498

var versioned = regexp.MustCompile(`v[123]`)

// service implements objects.Service for Swift. It uses the Swift library only to log in, because the library's object
// requests retry on their own and treat any 404 as a missing object.
type service struct {
	client    *http.Client
	container string
	where     string
	tokens    *rest.Tokens
}

// Connect implements objects.Connector.
func (o Options) Connect(bucket string, clients objects.Clients) (objects.Service, error) {
	address, err := rest.Address("storage.swift.auth-url", o.AuthURL)
	if err != nil {
		return nil, err
	}
	if o.AuthVersion == 0 && !versioned.MatchString(address) {
		return nil, errors.New("storage.swift.auth-url contains no API version: end it with /v3, or set storage.swift.auth-version")
	}
	return &service{
		client: clients.Objects, container: bucket, where: "swift://" + bucket + " of " + address,
		tokens: rest.NewTokens(func(ctx context.Context) (rest.Token, error) { return o.logIn(ctx, clients.Tokens) }),
	}, nil
}

func (o Options) logIn(ctx context.Context, client *http.Client) (rest.Token, error) {
	c := &swift.Connection{
		AuthUrl: o.AuthURL, AuthVersion: o.AuthVersion, UserName: o.Username, UserId: o.UserID, ApiKey: o.Password,
		Domain: o.DomainName, DomainId: o.DomainID, Region: o.Region, Transport: client.Transport,
		Tenant: o.ProjectName, TenantId: o.ProjectID, TenantDomain: o.ProjectDomainName, TenantDomainId: o.ProjectDomainID,
	}
	if c.Domain == "" && c.DomainId == "" {
		c.Domain, c.DomainId = o.UserDomainName, o.UserDomainID
	}
	err := c.Authenticate(ctx)
	if refused, ok := errors.AsType[*swift.Error](err); ok && refused.StatusCode != 0 {
		// Drop the library's message. It quotes the response, which may echo the password.
		err = fmt.Errorf("the login failed with status %d", refused.StatusCode)
	} else if err != nil && c.AuthToken != "" {
		err = fmt.Errorf("the login response lists no object store in the region %q: check storage.swift.region-name and the project", o.Region)
	}
	return rest.Token{Value: c.AuthToken, Address: strings.TrimRight(c.StorageUrl, "/"), Expires: c.Expires}, err
}

func (s *service) Describe() objects.Description {
	const either = "a project role that is listed in Swift's operator_roles, or an entry in the container's ACL "
	return objects.Description{Where: s.where, Suffixes: true, Permissions: objects.Permissions{
		List: either + "X-Container-Read", Read: either + "X-Container-Read", Write: either + "X-Container-Write", Delete: either + "X-Container-Write",
	}}
}

func (s *service) call(ctx context.Context, call rest.Call) (*http.Response, error) {
	token, err := s.tokens.Get(ctx)
	if err != nil {
		return nil, err
	}
	request, err := call.Request(ctx, token.Address+rest.Segment(s.container))
	if err != nil {
		return nil, err
	}
	request.Header.Set("X-Auth-Token", token.Value)
	if call.Path != "" && (call.Method == http.MethodGet || call.Method == http.MethodHead) {
		// Without X-Newest, Swift reads from the first replica, which may have missed the last write.
		request.Header.Set("X-Newest", "true")
	}
	response, err := rest.Send(s.client, request, "X-Trans-Id")
	if err != nil || response.StatusCode/100 == 2 {
		return response, err
	}
	_, _ = rest.Body(response) // discard the body, which only repeats the status
	answer := &objects.Answer{Status: response.StatusCode}
	switch answer.Status {
	case http.StatusUnauthorized:
		s.tokens.Refused(token)
		answer.Passing = true
	case http.StatusUnprocessableEntity:
		answer.Message, answer.Passing = "checksum mismatch: the content was corrupted in transit", true
	case http.StatusNotFound:
		answer.Message, answer.Cause = "there is no such container", objects.CauseMissing
	case http.StatusMethodNotAllowed:
		answer.Message, answer.Cause = "the account is read-only", objects.CauseDenied
	case http.StatusRequestEntityTooLarge: // Skerry's objects are far below Swift's limit of size.
		answer.Message = "the upload exceeds quota"
	case statusRateLimited:
		answer.Message, answer.Cause = "too many requests", objects.CauseThrottled
	}
	return nil, answer
}

func (s *service) Read(ctx context.Context, name string, wanted objects.Span) (*http.Response, error) {
	response, err := s.call(ctx, rest.Call{Method: http.MethodGet, Path: rest.Path(name), Header: wanted.Header()})
	return response, rest.Missing(ctx, s, name, err)
}

func (s *service) Stat(ctx context.Context, name string) (objects.Attributes, error) {
	found, err := rest.Attributes(s.call(ctx, rest.Call{Method: http.MethodHead, Path: rest.Path(name)}))
	return found, rest.Missing(ctx, s, name, err)
}

func (s *service) Write(ctx context.Context, name string, content []byte, ifAbsent bool) error {
	header := http.Header{"Content-Type": {"application/octet-stream"}, "Etag": {fmt.Sprintf("%x", md5.Sum(content))}}
	if ifAbsent {
		header.Set("If-None-Match", "*")
	}
	err := rest.Done(s.call(ctx, rest.Call{Method: http.MethodPut, Path: rest.Path(name), Header: header, Body: content}))
	if ifAbsent && rest.Status(err) == http.StatusPreconditionFailed {
		return objects.ErrExists
	}
	return err
}

func (s *service) Remove(ctx context.Context, name string) error {
	return rest.Missing(ctx, s, name, rest.Done(s.call(ctx, rest.Call{Method: http.MethodDelete, Path: rest.Path(name)})))
}

// Page treats only an empty page as the end of a listing, because some servers return short pages before the end.
func (s *service) Page(ctx context.Context, options objects.ListOptions, token string, entries int) (page []objects.Entry, next string, err error) {
	response, err := s.call(ctx, rest.Call{Method: http.MethodGet, Query: rest.ListQuery(options, map[string]string{
		"format": "json", "marker": cmp.Or(token, options.After), "limit": strconv.Itoa(entries),
	})})
	if err != nil || response.StatusCode == http.StatusNoContent {
		return nil, "", rest.Done(response, err)
	}
	var list []struct {
		Name, Subdir string
		Bytes        int64
		Modified     string `json:"last_modified"`
	}
	if err := rest.Decode(response, json.Unmarshal, &list); err != nil {
		return nil, "", err
	}
	for _, item := range list {
		entry := objects.Entry{Name: cmp.Or(item.Subdir, item.Name), Prefix: item.Subdir != "", Size: item.Bytes}
		if !entry.Prefix {
			// Swift's timestamps are in UTC, usually without a zone suffix.
			if entry.Modified, err = time.Parse("2006-01-02T15:04:05", strings.TrimSuffix(item.Modified, "Z")); err != nil {
				return nil, "", err
			}
		}
		page, next = append(page, entry), max(next, entry.Name)
	}
	return page, next, nil
}

// Keeps implements objects.Keeper.
func (s *service) Keeps(ctx context.Context) []objects.Keeping {
	versions := objects.Keeping{By: "versions", Remedy: "turn the container's versioning off, and delete its old versions"}
	response, err := s.call(ctx, rest.Call{Method: http.MethodHead})
	if err = rest.Done(response, err); err != nil {
		return versions.If(false, err)
	}
	h := response.Header
	return versions.If(h.Get("X-History-Location")+h.Get("X-Versions-Location")+h.Get("X-Versions-Enabled") != "", nil)
}
