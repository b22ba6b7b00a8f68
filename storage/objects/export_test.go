package objects

import (
	"net/http"
	"net/url"
	"testing"
)

// UseProxy stands for a proxy in the environment until the test ends. Unlike that, it applies to loopback, too.
func UseProxy(t *testing.T, proxy *url.URL) {
	before := environmentProxy
	environmentProxy = http.ProxyURL(proxy)
	t.Cleanup(func() { environmentProxy = before })
}
