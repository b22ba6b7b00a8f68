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
	// Not all libraries pass a context on to their requests for credentials.
	tokenTimeout = 10 * time.Second
	// Stores allow a clock 15 minutes, those who issue tokens less.
	skewTolerated = 5 * time.Minute
)

// dialContext connects to a store, also while the nameservers are slow or down.
var dialContext = dns.Default.HTTPDialer(net.Dialer{Timeout: 5 * time.Second, KeepAlive: 30 * time.Second})

// newTransport is made for many small requests to one host.
func newTransport(insecureSkipVerify bool) *http.Transport {
	return &http.Transport{
		Proxy:               proxyFor,
		DialContext:         dialContext,
		TLSClientConfig:     &tls.Config{InsecureSkipVerify: insecureSkipVerify},
		TLSHandshakeTimeout: 10 * time.Second,
		MaxIdleConnsPerHost: 128,
		IdleConnTimeout:     time.Minute,
		// Lengths and ranges are those of the object as it is stored.
		DisableCompression: true,
	}
}

// skew is how far this machine's clock is ahead, by the last answer with a date. Most
// services refuse a request from a wrong time in the same words as a wrong key.
type skew struct{ ahead atomic.Int64 }

// explain blames the clock for refused credentials, if it is off.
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

// dated notes what responses say about time: their date, and Retry-After.
type dated struct {
	skew *skew
	next http.RoundTripper
}

func (d dated) RoundTrip(request *http.Request) (*http.Response, error) {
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
