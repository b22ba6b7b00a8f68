//go:build !nogcs

package gcs

import (
	"cmp"
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skerrydb/skerry/storage/objects"
	"github.com/skerrydb/skerry/storage/objects/internal/rest"
)

type service struct {
	client   *http.Client
	endpoint string
	bucket   string
	tokens   *rest.Tokens // nil for an emulator
}

// Connect implements objects.Connector.
func (o Options) Connect(bucket string, clients objects.Clients) (_ objects.Service, err error) {
	if o.ServiceAccount != "" {
		if _, err := parseCredentials(context.Background(), []byte(o.ServiceAccount)); err != nil {
			return nil, fmt.Errorf("storage.gcs.service-account: %w", err)
		}
	}
	s := &service{client: clients.Objects, bucket: bucket}
	if emulator := os.Getenv("STORAGE_EMULATOR_HOST"); emulator != "" && o.Endpoint == "" {
		if !strings.Contains(emulator, "://") {
			emulator = "http://" + emulator
		}
		s.endpoint, err = rest.Address("STORAGE_EMULATOR_HOST", emulator)
		return s, err
	}
	s.tokens = rest.NewTokens(func(ctx context.Context) (rest.Token, error) { return o.token(ctx, clients.Tokens) })
	s.endpoint, err = rest.Address("storage.gcs.endpoint", cmp.Or(o.Endpoint, "https://storage.googleapis.com"))
	return s, err
}

func (s *service) Describe() objects.Description {
	return objects.Description{Where: "gs://" + s.bucket, Suffixes: true, Permissions: objects.Permissions{
		List: "storage.objects.list", Read: "storage.objects.get", Delete: "storage.objects.delete",
		Write: "storage.objects.create, and storage.objects.delete to replace an object",
	}}
}

func (s *service) objects() string { return "/storage/v1/b" + rest.Segment(s.bucket) + "/o" }

// errUnexplained stands for a 404 response whose body is not a GCS error in JSON. Such a response may come from GCS itself, when a
// download fails, or from a proxy.
var errUnexplained = errors.New("status 404 without a GCS error body: is there a proxy, or another service, at the endpoint?")

func (s *service) call(ctx context.Context, call rest.Call) (*http.Response, error) {
	request, err := call.Request(ctx, s.endpoint)
	if err != nil {
		return nil, err
	}
	var token *rest.Token
	if s.tokens != nil {
		if token, err = s.tokens.Get(ctx); err != nil {
			return nil, err
		}
		request.Header.Set("Authorization", "Bearer "+token.Value)
	}
	response, err := s.client.Do(request)
	if err != nil || response.StatusCode/100 == 2 {
		return response, err
	}
	if response.StatusCode == http.StatusUnauthorized && token != nil {
		s.tokens.Refused(token)
	}
	return nil, failure(response)
}

func failure(response *http.Response) error {
	var said struct {
		Error struct {
			Code    int
			Message string
			Errors  []struct{ Reason string }
		}
	}
	_ = rest.Decode(response, json.Unmarshal, &said) // if the body cannot be parsed, the status code is enough
	answer := &objects.Answer{Status: response.StatusCode, Message: said.Error.Message, Passing: response.StatusCode == http.StatusUnauthorized}
	if len(said.Error.Errors) > 0 {
		answer.Code = said.Error.Errors[0].Reason
	}
	switch {
	case answer.Status == http.StatusNotFound && said.Error.Code != answer.Status:
		return errUnexplained
	case answer.Status == http.StatusNotFound:
		answer.Cause = objects.CauseMissing
	case answer.Code == "rateLimitExceeded", answer.Code == "userRateLimitExceeded":
		answer.Cause = objects.CauseThrottled
	}
	return answer
}

// resource is the JSON form of an object or a listing in the GCS API.
type resource struct {
	Kind string
	Name string
	Size int64 `json:",string"`
	// TimeCreated is when the content was written. Updated also changes with the storage class.
	TimeCreated, Updated time.Time
	Items                []resource
	Prefixes             []string
	NextPageToken        string
}

func (s *service) fetch(ctx context.Context, kind string, call rest.Call) (found resource, err error) {
	response, err := s.call(ctx, call)
	if err != nil {
		return found, err
	}
	if err = rest.Decode(response, json.Unmarshal, &found); err == nil && found.Kind != kind {
		err = rest.Foreign(response)
	}
	return found, err
}

func (s *service) Stat(ctx context.Context, name string) (objects.Attributes, error) {
	found, err := s.fetch(ctx, "storage#object", rest.Call{Method: http.MethodGet, Path: s.objects() + rest.Segment(name)})
	return objects.Attributes{Size: found.Size, Modified: cmp.Or(found.TimeCreated, found.Updated)}, rest.Missing(ctx, s, name, err)
}

func (s *service) Read(ctx context.Context, name string, wanted objects.Span) (*http.Response, error) {
	response, err := s.call(ctx, rest.Call{
		Method: http.MethodGet, Path: s.objects() + rest.Segment(name), Query: url.Values{"alt": {"media"}}, Header: wanted.Header(),
	})
	switch {
	case errors.Is(err, errUnexplained):
		_, explained := s.Stat(ctx, name)
		return nil, cmp.Or(explained, err)
	case err != nil:
		return nil, rest.Missing(ctx, s, name, err)
	case response.Header.Get("X-Goog-Generation") == "":
		return nil, rest.Foreign(response)
	}
	return response, nil
}

// Write sends the checksum and the content as two parts of one request.
func (s *service) Write(ctx context.Context, name string, content []byte, ifAbsent bool) error {
	sum := md5.Sum(content)
	about, err := json.Marshal(map[string]any{"name": name, "md5Hash": sum[:]})
	if err != nil {
		return err
	}
	boundary := rand.Text()
	head := fmt.Appendf(nil, "--%s\r\nContent-Type: application/json; charset=UTF-8\r\n\r\n%s\r\n--%[1]s\r\nContent-Type: application/octet-stream\r\n\r\n",
		boundary, about)
	call := rest.Call{
		Method: http.MethodPost, Path: "/upload" + s.objects(), Query: url.Values{"uploadType": {"multipart"}},
		Header: http.Header{"Content-Type": {"multipart/related; boundary=" + boundary}},
		Body:   slices.Concat(head, content, []byte("\r\n--"+boundary+"--\r\n")),
	}
	if ifAbsent {
		call.Query.Set("ifGenerationMatch", "0")
	}
	if _, err = s.fetch(ctx, "storage#object", call); ifAbsent && rest.Status(err) == http.StatusPreconditionFailed {
		return objects.ErrExists
	}
	return err
}

func (s *service) Remove(ctx context.Context, name string) error {
	response, err := s.call(ctx, rest.Call{Method: http.MethodDelete, Path: s.objects() + rest.Segment(name)})
	if err == nil && response.StatusCode != http.StatusNoContent && strings.HasPrefix(response.Header.Get("Content-Type"), "text/") {
		return rest.Foreign(response)
	}
	return rest.Missing(ctx, s, name, rest.Done(response, err))
}

func (s *service) Page(ctx context.Context, options objects.ListOptions, token string, entries int) (page []objects.Entry, next string, err error) {
	list, err := s.fetch(ctx, "storage#objects", rest.Call{Method: http.MethodGet, Path: s.objects(), Query: rest.ListQuery(options, map[string]string{
		"startOffset": options.After, "pageToken": token, "maxResults": strconv.Itoa(entries),
		"fields": "kind,nextPageToken,prefixes,items(name,size,timeCreated,updated)",
	})})
	for _, item := range list.Items {
		page = append(page, objects.Entry{Name: item.Name, Size: item.Size, Modified: cmp.Or(item.TimeCreated, item.Updated)})
	}
	for _, prefix := range list.Prefixes {
		page = append(page, objects.Entry{Name: prefix, Prefix: true})
	}
	return page, list.NextPageToken, err
}

// Keeps implements objects.Keeper. It needs the permission storage.buckets.get.
func (s *service) Keeps(ctx context.Context) []objects.Keeping {
	var bucket struct {
		Versioning       struct{ Enabled bool }
		SoftDeletePolicy struct {
			Seconds int64 `json:"retentionDurationSeconds,string"`
		}
		RetentionPolicy       *struct{}
		DefaultEventBasedHold bool
	}
	response, err := s.call(ctx, rest.Call{Method: http.MethodGet, Path: "/storage/v1/b" + rest.Segment(s.bucket)})
	if err == nil {
		err = rest.Decode(response, json.Unmarshal, &bucket)
	}
	if err != nil {
		return objects.Keeping{By: "versions, soft deletion or locks"}.If(false, err)
	}
	versions := objects.Keeping{By: "versions", Remedy: "set a lifecycle rule that deletes by daysSinceNoncurrentTime"}
	soft := objects.Keeping{By: "soft deletion", Remedy: fmt.Sprintf(
		"they are billed for %d days: to end that, clear the soft delete policy", bucket.SoftDeletePolicy.Seconds/86400)}
	lock := objects.Keeping{By: "a retention policy or hold", Remedy: "workers cannot delete young objects: remove the policy or hold"}
	return slices.Concat(versions.If(bucket.Versioning.Enabled, nil), soft.If(bucket.SoftDeletePolicy.Seconds > 0, nil),
		lock.If(bucket.RetentionPolicy != nil || bucket.DefaultEventBasedHold, nil))
}
