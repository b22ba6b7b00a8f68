package objects

import (
	"net/http"
	"net/url"
	"testing"
)

// UseProxy simulates a proxy set in the environment until the test ends. Unlike a real setting, it also applies to loopback.
func UseProxy(t *testing.T, proxy *url.URL) {
	before := environmentProxy
	environmentProxy = http.ProxyURL(proxy)
	t.Cleanup(func() { environmentProxy = before })
}
