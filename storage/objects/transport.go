package objects

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/skerrydb/skerry/internal/dns"
)

const (
	// tokenTimeout limits requests for credentials, because some libraries do not pass the context to them.
	tokenTimeout = 10 * time.Second
	// If the store rejects the credentials while the local clock is off by skewTolerated or more, the clock is reported as the
	// cause. Object stores tolerate 15 minutes of skew, and token issuers tolerate less.
	skewTolerated = 5 * time.Minute
)

// dialContext opens connections to a store. It keeps working while the nameservers are slow or down.
var dialContext = dns.Default.HTTPDialer(net.Dialer{Timeout: 5 * time.Second, KeepAlive: 30 * time.Second})

// newTransport returns a transport tuned for many small requests to one host.
func newTransport(insecureSkipVerify bool) *http.Transport {
	return &http.Transport{
		Proxy:               proxyFor,
		DialContext:         dialContext,
		TLSClientConfig:     &tls.Config{InsecureSkipVerify: insecureSkipVerify},
		TLSHandshakeTimeout: 10 * time.Second,
		MaxIdleConnsPerHost: 128,
		IdleConnTimeout:     time.Minute,
		// Disable compression, so that lengths and ranges refer to the object as it is stored.
		DisableCompression: true,
	}
}

// skew records how far the local clock is ahead of the last response's Date header. It is needed because most services report
// a wrong clock with the same error as a wrong key.
type skew struct{ ahead atomic.Int64 }

// explain marks err with its cause. If credentials were rejected while the clock is skewed, it reports the clock as the cause.
func (s *skew) explain(cause Cause, err error) error {
	ahead := time.Duration(s.ahead.Load()).Round(time.Minute)
	if cause != CauseCredentials && cause != CauseClock || ahead.Abs() < skewTolerated {
		return cause.Mark(err)
	}
	way := "ahead of"
	if ahead < 0 {
		way = "behind"
	}
	return CauseClock.Mark(fmt.Errorf("%w; this machine's clock is %s %s the store's", err, ahead.Abs(), way))
}

// timeRecorder is a transport that records the Date and Retry-After headers of responses.
type timeRecorder struct {
	skew *skew
	next http.RoundTripper
}

func (d timeRecorder) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := d.next.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	if date, err := http.ParseTime(response.Header.Get("Date")); err == nil {
		d.skew.ahead.Store(int64(time.Since(date)))
	}
	noteRetryAfter(request.Context(), response)
	return response, nil
}
