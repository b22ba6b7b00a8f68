package statuspage

import (
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"strings"
)

// forwarding matches the names of the headers with which proxies name themselves or their clients.
var forwarding = regexp.MustCompile(`(?i)forwarded|^via$|-ip$|^x-(original|envoy|proxy)`)

// isLocal reports whether a request comes from a browser on this machine. The Host header must name this machine too: otherwise any
// website could read the pages, through a domain name that resolves to 127.0.0.1. A request that a proxy on this machine has
// forwarded does not count as local, because it comes from another client.
func isLocal(r *http.Request) bool {
	peer, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil || !peer.Addr().IsLoopback() {
		return false
	}
	for header := range r.Header {
		if forwarding.MatchString(header) {
			return false
		}
	}
	host := (&url.URL{Host: r.Host}).Hostname()
	address, err := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || err == nil && address.IsLoopback()
}
