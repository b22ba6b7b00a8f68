package objects

import (
	"context"
	"math"
	"math/rand/v2"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/skerrydb/skerry/internal/retry"
)

// longestThrottledWait caps the backoff for a store that throttles. The wait can still be longer if the store's Retry-After header asks for that.
const longestThrottledWait = 10 * time.Second

// retryAfter passes the value of a response's Retry-After header from the HTTP transport to the retry logic. It is needed because
// the errors that the cloud client libraries return do not include that header.
type retryAfter struct{ wait atomic.Int64 }

type retryAfterKey struct{}

// noteRetryAfter records how long a failed response asks the client to wait.
func noteRetryAfter(ctx context.Context, response *http.Response) {
	asked, ok := ctx.Value(retryAfterKey{}).(*retryAfter)
	if ok && response.StatusCode >= http.StatusBadRequest {
		asked.wait.Store(int64(parseRetryAfter(response.Header)))
	}
}

// parseRetryAfter returns 0 if the header is missing or invalid. A date is interpreted relative to the store's clock.
func parseRetryAfter(header http.Header) time.Duration {
	value := header.Get("Retry-After")
	if seconds, err := strconv.ParseUint(value, 10, 32); err == nil {
		return time.Duration(seconds) * time.Second
	}
	until, err := http.ParseTime(value)
	if err != nil {
		return 0
	}
	now, err := http.ParseTime(header.Get("Date"))
	if err != nil {
		now = time.Now()
	}
	return min(max(0, until.Sub(now)), math.MaxUint32*time.Second) // cap the wait so that sums cannot overflow
}

// throttledWait returns the wait after the nth throttled attempt, which is at least what the store asked for. Jitter keeps
// clients that were throttled together from retrying together.
func throttledWait(first time.Duration, n int, asked time.Duration) time.Duration {
	backoff := retry.Doubled(first, longestThrottledWait, n)
	return max(asked, backoff/2) + rand.N(backoff/2+1)
}

// checkingKey marks the context of a health check. A check reports throttling instead of waiting for it to end.
type checkingKey struct{}

func isCheck(ctx context.Context) bool { return ctx.Value(checkingKey{}) != nil }
