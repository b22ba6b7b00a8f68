package statuspage

import (
	"net/http"
	"regexp"
	"strings"
)

// plainPrefix matches the prefixes that a proxy may name. None of them can lead a browser to another host.
var plainPrefix = regexp.MustCompile(`^(/[\w~-][\w.~-]*)+$`)

// Below also serves a handler below a path prefix, for proxies that do not strip it. The paths without the prefix keep working.
func Below(prefix string, next http.Handler) http.Handler {
	prefix = strings.TrimSuffix(prefix, "/")
	if prefix == "" {
		return next
	}
	mux := http.NewServeMux()
	mux.Handle("/", next)
	mux.Handle(prefix+"/", http.StripPrefix(prefix, next)) // The mux redirects the prefix without a slash to this path.
	return mux
}

// base returns the URL against which the links of the first page are resolved, or "". A proxy that strips its prefix may serve that
// page at an address without a final slash, where relative links would leave the prefix.
func (p *Pages) base(r *http.Request) string {
	for _, prefix := range []string{r.Header.Get("X-Forwarded-Prefix"), p.options.Prefix} {
		if prefix = strings.TrimSuffix(prefix, "/"); r.URL.Path == "/" && plainPrefix.MatchString(prefix) {
			return prefix + "/"
		}
	}
	return ""
}
