package access

import (
	"net/http"
	"slices"

	"go.uber.org/zap"
)

// paths lists the paths that need less than the Operate role. A request path that does not match one of them exactly needs
// Operate, no matter how the handler would interpret that path.
var paths = map[string]Roles{
	"/healthz": Open, "/readyz": Open, "/ready": Open,
	"/": Read, "/metrics": Read, "/buildinfo": Read,
}

// HTTP protects the operator's HTTP endpoints. Health probes need no credentials. Metrics and the given page paths need the Read
// role, and everything else needs the Operate role.
func (g *Gate) HTTP(next http.Handler, pages ...string) http.Handler {
	if g == nil {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		role, listed := paths[request.URL.Path]
		if slices.Contains(pages, request.URL.Path) {
			role, listed = Read, true
		}
		if !listed {
			role = Operate
		}
		if role == Open {
			next.ServeHTTP(w, request)
			return
		}
		// Browsers cannot send a bearer token, so they send the token as a basic auth password. Such a password is accepted only on
		// read-only paths, because a browser also sends it with cross-site requests.
		authorization := request.Header.Values("Authorization")
		if _, token, basic := request.BasicAuth(); basic && role == Read && len(authorization) == 1 {
			authorization = []string{"Bearer " + token}
		}
		identity, refused := g.policy.Load().identify(authorization, request.TLS)
		if refused == nil {
			what := request.URL.Path
			if !listed {
				what = "this path"
			}
			refused = permit(identity, role, what)
		}
		if refused == nil {
			next.ServeHTTP(w, request.WithContext(withIdentity(request.Context(), identity)))
			return
		}
		g.denied.WithLabelValues(refused.reason).Inc()
		g.log.Warn("request refused", zap.String("reason", refused.reason), zap.Stringer("caller", identity), zap.String("peer", request.RemoteAddr))
		if refused.unauthenticated {
			w.Header().Set("WWW-Authenticate", `Bearer realm="skerry"`)
			if role == Read {
				w.Header().Add("WWW-Authenticate", `Basic realm="skerry: any user name, and a token as the password"`)
			}
			http.Error(w, refused.text, http.StatusUnauthorized)
			return
		}
		http.Error(w, refused.text, http.StatusForbidden)
	})
}
