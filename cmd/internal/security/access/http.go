package access

import (
	"net/http"
	"slices"

	"go.uber.org/zap"
)

// paths are those that take less than Operate. A path that is not exactly one of
// them takes Operate, however the server behind reads it.
var paths = map[string]Roles{
	"/healthz": Open, "/readyz": Open, "/ready": Open,
	"/": Read, "/metrics": Read, "/buildinfo": Read,
}

// HTTP guards the operator's endpoints. Probes are open. Metrics and the paths of pages need the role read, and everything
// else needs operate.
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
		// Browsers cannot send a bearer token, so they send it as a password. That opens only what the role read opens,
		// because a browser also sends the password with requests that other sites cause.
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
