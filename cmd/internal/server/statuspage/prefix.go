package statuspage

import (
	"net/http"
	"regexp"
	"strings"
)

// plainPrefix matches the prefixes that a proxy may name. None of them can lead a browser to another host.
var plainPrefix = regexp.MustCompile(`^(/[\w~-][\w.~-]*)+$`)

// Below returns a handler that serves next both at its usual paths and below a path prefix, for proxies that do not strip the prefix.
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

// base returns the base URL for the relative links of the page at "/", or "" if none is needed. A proxy may serve that page at /prefix
// without a final slash, and a browser would then resolve the links to paths outside the prefix.
func (p *Pages) base(r *http.Request) string {
	for _, prefix := range []string{r.Header.Get("X-Forwarded-Prefix"), p.options.Prefix} {
		if prefix = strings.TrimSuffix(prefix, "/"); r.URL.Path == "/" && plainPrefix.MatchString(prefix) {
			return prefix + "/"
		}
	}
	return ""
}
