package objects_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/storage/objects"
)

// scriptedS3 is a bucket whose requests go to a handler, one at a time.
func scriptedS3(t *testing.T, retry objects.RetryOptions, handle http.HandlerFunc) objects.Bucket {
	var mu sync.Mutex
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		handle(w, r)
	}))
	t.Cleanup(server.Close)
	store := &objects.S3Options{
		Endpoint: server.Listener.Addr().String(), Bucket: "bucket", Region: "r", Insecure: true, AccessKeyID: "k", SecretAccessKey: "s",
	}
	return openBucket(t, objects.Options{S3: store, Retry: retry})
}

func openBucket(t *testing.T, options objects.Options) objects.Bucket {
	bucket, err := objects.Open(options, prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	return bucket
}

func listed(ctx context.Context, t *testing.T, bucket objects.Bucket) string {
	t.Helper()
	var names []string
	for entry, err := range bucket.List(ctx, objects.ListOptions{}) {
		if err != nil {
			t.Fatal(err)
		}
		names = append(names, entry.Name)
	}
	return strings.Join(names, " ")
}

// A versioned bucket returns empty pages for ranges of names that have only delete markers. In this test, each page also fails once.
func TestS3ListResumesAtItsToken(t *testing.T) {
	asked := make(chan string, 100)
	failed := map[string]bool{}
	bucket := scriptedS3(t, objects.RetryOptions{Attempts: 2, FirstWait: time.Millisecond}, func(w http.ResponseWriter, r *http.Request) {
		token := r.URL.Query().Get("continuation-token")
		asked <- token
		if !failed[token] {
			failed[token] = true
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		fmt.Fprint(w, "<ListBucketResult>", map[string]string{
			"":      "<IsTruncated>true</IsTruncated><NextContinuationToken>a+/=&lt;</NextContinuationToken>",
			"a+/=<": "<IsTruncated>true</IsTruncated><NextContinuationToken>b</NextContinuationToken>",
			"b":     "<Contents><Key>x</Key></Contents>",
		}[token], "</ListBucketResult>")
	})
	if got := listed(t.Context(), t, bucket); got != "x" {
		t.Errorf("listed %q", got)
	}
	var tokens []string
	for len(asked) > 0 {
		tokens = append(tokens, <-asked)
	}
	if want := []string{"", "", "a+/=<", "a+/=<", "b", "b"}; !slices.Equal(tokens, want) {
		t.Errorf("asked for %q, want %q", tokens, want)
	}
}

// pagingService is a store that can only list.
type pagingService struct {
	objects.Service
	page func(ctx context.Context, token string) ([]objects.Entry, string, error)
}

func (s pagingService) Connect(string, objects.Clients) (objects.Service, error) { return s, nil }
func (s pagingService) Describe() objects.Description                            { return objects.Description{} }
func (s pagingService) Page(ctx context.Context, _ objects.ListOptions, token string, _ int) ([]objects.Entry, string, error) {
	return s.page(ctx, token)
}

func TestEmptyPagesAreProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const emptyPages = 100
		service := pagingService{page: func(ctx context.Context, token string) ([]objects.Entry, string, error) {
			time.Sleep(9 * time.Second)
			number, _ := strconv.Atoi(token)
			if number < emptyPages {
				return nil, strconv.Itoa(number + 1), ctx.Err()
			}
			return []objects.Entry{{Name: "x"}}, "", ctx.Err()
		}}
		pages := 0
		ctx := objects.WithListProgress(t.Context(), func(time.Duration) { pages++ })
		if got := listed(ctx, t, openBucket(t, objects.Options{Remote: &objects.RemoteOptions{Connector: service}})); got != "x" || pages != emptyPages+1 {
			t.Errorf("listed %q in %d pages", got, pages)
		}
	})
}

func TestThrottledListReportsItsPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		started := time.Now()
		service := pagingService{page: func(context.Context, string) ([]objects.Entry, string, error) {
			if time.Since(started) < time.Minute {
				return nil, "", objects.CauseThrottled.Mark(errors.New("slow down"))
			}
			return []objects.Entry{{Name: "x"}}, "", nil
		}}
		var announced time.Duration
		ctx := objects.WithListProgress(t.Context(), func(pause time.Duration) { announced += pause })
		got := listed(ctx, t, openBucket(t, objects.Options{Remote: &objects.RemoteOptions{Connector: service}}))
		if got != "x" || announced != time.Since(started) {
			t.Errorf("listed %q in %v, of which %v were announced", got, time.Since(started), announced)
		}
	})
}

// interrupted is a bucket that has no page tokens, and whose listings fail after two entries.
type interrupted struct{ objects.Bucket }

func (b interrupted) List(ctx context.Context, options objects.ListOptions) iter.Seq2[objects.Entry, error] {
	return func(yield func(objects.Entry, error) bool) {
		count := 0
		for entry, err := range b.Bucket.List(ctx, options) {
			count++
			if count > 2 {
				entry, err = objects.Entry{}, errors.New("connection lost")
			}
			if !yield(entry, err) || err != nil {
				return
			}
		}
	}
}

func TestListWithoutTokensResumesAfterItsLastEntry(t *testing.T) {
	folder := openBucket(t, objects.Options{Folder: t.TempDir()})
	const names = "a b c d e"
	for name := range strings.FieldsSeq(names) {
		if err := folder.Put(t.Context(), name, nil); err != nil {
			t.Fatal(err)
		}
	}
	bucket, err := objects.Retrying(interrupted{folder}, objects.RetryOptions{}, prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	if got := listed(t.Context(), t, bucket); got != names {
		t.Errorf("listed %q", got)
	}
}

func TestThrottlingIsWaitedOut(t *testing.T) {
	for name, test := range map[string]struct {
		lasts, deadline time.Duration
		succeeds        bool
		least, most     time.Duration
	}{
		"a second":               {time.Second, time.Hour, true, time.Second, 4 * time.Second},
		"a minute":               {time.Minute, time.Hour, true, time.Minute, 70 * time.Second},
		"longer than the limit":  {time.Hour, time.Hour, false, 110 * time.Second, 2 * time.Minute},
		"longer than a deadline": {time.Hour, 30 * time.Second, false, 20 * time.Second, 30 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			started, requests := time.Now(), 0
			service := pagingService{page: func(context.Context, string) ([]objects.Entry, string, error) {
				requests++
				if time.Since(started) < test.lasts {
					return nil, "", &objects.Answer{Status: http.StatusTooManyRequests}
				}
				return nil, "", nil
			}}
			ctx, cancel := context.WithTimeout(t.Context(), test.deadline)
			defer cancel()
			var failure error
			for _, err := range openBucket(t, objects.Options{Remote: &objects.RemoteOptions{Connector: service}}).List(ctx, objects.ListOptions{}) {
				failure = err
			}
			if (failure == nil) != test.succeeds || failure != nil && objects.CauseOf(failure) != objects.CauseThrottled {
				t.Errorf("%s: %v", name, failure)
			}
			if took := time.Since(started); took < test.least || took > test.most || requests > 32 {
				t.Errorf("%s: %d requests in %s", name, requests, took)
			}
		})
	}
}

func TestRetryAfterIsHonoured(t *testing.T) {
	const date = "Sun, 22 Nov 2020 01:35:00 GMT"
	for name, header := range map[string]string{"seconds": "1", "a date by the store's clock": "Sun, 22 Nov 2020 01:35:01 GMT"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var first time.Time
			retry := objects.RetryOptions{Attempts: 1, FirstWait: time.Millisecond}
			bucket := scriptedS3(t, retry, func(w http.ResponseWriter, _ *http.Request) {
				if first.IsZero() {
					first = time.Now()
					w.Header().Set("Date", date)
					w.Header().Set("Retry-After", header)
					w.WriteHeader(http.StatusServiceUnavailable)
					fmt.Fprint(w, "<Error><Code>SlowDown</Code></Error>")
					return
				}
				if waited := time.Since(first); waited < time.Second {
					t.Errorf("came back after %s", waited)
				}
				w.Header().Set("ETag", `"e"`)
			})
			if err := bucket.Put(t.Context(), "x", nil); err != nil {
				t.Error(err)
			}
		})
	}
}
