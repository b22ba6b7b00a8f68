// Package statuspage serves the read-only HTML pages of a node or router. It gets everything from the gRPC APIs that the
// command line uses. DESIGN.md describes its limits and who may see which page.
package statuspage

import (
	"bytes"
	"context"
	"embed"
	"fmt"
	"html/template"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/server/monitor"
	"github.com/skerrydb/skerry/internal/shell"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

const (
	// callTimeout is the timeout of a page's concurrent calls.
	callTimeout = monitor.CallTimeout
	// maxRendering is how many pages are built at a time. Further requests wait for their turn, for up to callTimeout.
	maxRendering = 4
	// maxURLBytes bounds the parameters of a request.
	maxURLBytes = 16 << 10

	// securityPolicy allows only one script: that of the layout, by its hash.
	securityPolicy = "default-src 'none'; style-src 'self'; img-src 'self'; form-action 'self'; base-uri 'self'; " +
		"frame-ancestors 'none'; script-src 'sha256-dXLkmWr9msmw3v5ML5nB/qTDVllIZt9c1eAf1UHZw8Y='"
)

//go:embed templates static
var files embed.FS

// Options connect the pages with their process.
type Options struct {
	// Conn is a connection to the router of this process.
	Conn grpc.ClientConnInterface
	// Process names this process, such as "node 0f3a51c2". Version is its release.
	Process, Version string
	// Address is a gRPC address for the commands that the pages show.
	Address string
	// Commands says which flags those commands need.
	Commands shell.Catalog
	// Prefix is the path at which a proxy serves the pages. It may be empty.
	Prefix string
	// Public shows tenant names, queries and settings to every client that reaches the pages, and not only to clients on this machine.
	Public bool
	// Settings returns those of this process, without secrets.
	Settings func() []config.InForce
	// Monitor counts the tenants.
	Monitor *monitor.Monitor
	Log     *zap.Logger
}

// Pages is the http.Handler for the status pages. Its Run method must also be running.
type Pages struct {
	options   Options
	admin     adminv1.AdminServiceClient
	index     metastorev1.IndexServiceClient
	queries   metastorev1.MetadataQueryServiceClient
	mux       *http.ServeMux
	rendering chan struct{}
	history   history
	totals    atomic.Pointer[totals]
	bill      atomic.Pointer[bill]
}

// New returns the pages. It makes no gRPC calls.
func New(options Options) *Pages {
	c := options.Conn
	p := &Pages{
		options: options, mux: http.NewServeMux(), rendering: make(chan struct{}, maxRendering),
		admin: adminv1.NewAdminServiceClient(c), index: metastorev1.NewIndexServiceClient(c),
		queries: metastorev1.NewMetadataQueryServiceClient(c),
	}
	handle(p, route{path: "/{$}", template: "overview", tab: "Overview", refresh: 10}, p.overview)
	handle(p, route{path: "/cluster", template: "cluster", tab: "Cluster", refresh: 10}, p.cluster)
	handle(p, route{path: "/tenants", template: "tenants", tab: "Tenants", private: true}, p.tenantList)
	handle(p, route{path: "/tenant", template: "tenant", tab: "Tenants", private: true}, p.tenant)
	handle(p, route{path: "/query", template: "query", tab: "Query", private: true}, p.query)
	handle(p, route{path: "/block", template: "block", tab: "Query", private: true}, p.block)
	handle(p, route{path: "/compaction", template: "compaction", tab: "Compaction", refresh: 10}, p.compaction)
	handle(p, route{path: "/events", template: "events", tab: "Events", private: true}, p.eventList)
	handle(p, route{path: "/settings", template: "settings", tab: "Settings", private: true}, p.settings)
	p.mux.Handle("GET /static/", http.FileServerFS(files))
	return p
}

// Paths returns the paths that Pages serves besides "/".
func Paths() []string {
	return []string{"/cluster", "/tenants", "/tenant", "/query", "/block", "/compaction", "/events", "/settings", "/static/page.css", "/static/icon.svg"}
}

// Run collects the samples for the charts and the cost. It returns when the context ends.
func (p *Pages) Run(ctx context.Context) {
	var loops sync.WaitGroup
	loops.Go(func() { p.watchBill(ctx) })
	p.collectHistory(ctx)
	loops.Wait()
}

func (p *Pages) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	header := w.Header()
	header.Set("Content-Security-Policy", securityPolicy)
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Referrer-Policy", "no-referrer")
	p.mux.ServeHTTP(w, r)
}

type route struct {
	path, template, tab string
	// A private page is refused to viewers who may not see tenant names.
	private bool
	// refresh is the page's refresh interval in seconds; 0 means never.
	refresh int
}

// frame holds the data that the layout of every page needs. A page's build function may change it.
type frame struct {
	Tab, Process, Version, Base string
	// Details reports whether the viewer may see tenant names, queries and settings.
	Details bool
	Refresh int
	// Paused is set if the viewer has turned refreshing off.
	Paused bool
	// Errors say which parts of the page are missing, and why.
	Errors []string
	Now    time.Time

	address  string
	commands shell.Catalog
	params   url.Values
	status   int
}

// failed notes that a part of the page is missing. It reports whether there was an error.
func (f *frame) failed(part string, err error) bool {
	if err != nil {
		f.Errors = append(f.Errors, part+": "+monitor.ErrorText(err))
	}
	return err != nil
}

// badRequest notes a mistake in the parameters.
func (f *frame) badRequest(format string, args ...any) {
	f.Errors, f.status = append(f.Errors, fmt.Sprintf(format, args...)), http.StatusBadRequest
}

// Command returns a skerry command line with this cluster's address.
func (f *frame) Command(args string) string { return f.complete("skerry " + args) }

func (f *frame) complete(text string) string {
	return shell.Complete(text, shell.Given{"addr": f.address}, f.commands)
}

// Param returns a parameter of the request.
func (f *frame) Param(name string) string { return f.params.Get(name) }

type tab struct{ Name, Link string }

// Tabs are the entries of the menu. Links are relative, so that the pages work below a prefix of a proxy.
func (*frame) Tabs() []tab {
	return []tab{
		{"Overview", "./"}, {"Cluster", "cluster"}, {"Tenants", "tenants"}, {"Query", "query"}, {"Compaction", "compaction"},
		{"Events", "events"}, {"Settings", "settings"},
	}
}

// document is the data of a template.
type document[View any] struct {
	*frame
	View View
}

func handle[View any](p *Pages, r route, build func(context.Context, *frame) View) {
	p.mux.HandleFunc("GET "+r.path, func(w http.ResponseWriter, request *http.Request) {
		if len(request.URL.RawQuery) > maxURLBytes {
			http.Error(w, fmt.Sprintf("the parameters have more than %d bytes", maxURLBytes), http.StatusRequestURITooLong)
			return
		}
		select {
		case p.rendering <- struct{}{}:
		case <-time.After(callTimeout):
			w.Header().Set("Retry-After", "5")
			http.Error(w, "too many pages are being loaded: try again in a moment", http.StatusServiceUnavailable)
			return
		}
		f := &frame{
			Tab: r.tab, Process: p.options.Process, Version: p.options.Version, Details: p.options.Public || isLocal(request),
			Refresh: r.refresh, Now: time.Now(), address: p.options.Address, params: request.URL.Query(), status: http.StatusOK, Base: p.base(request),
			commands: p.options.Commands,
		}
		f.Paused = f.Param("refresh") == "off"
		// Release the rendering slot before sending the page, so that a slow client does not occupy a slot.
		page, err := func() ([]byte, error) {
			defer func() { <-p.rendering }()
			if r.private && !f.Details {
				f.status = http.StatusForbidden
				return render("refused", document[struct{}]{frame: f})
			}
			ctx, cancel := context.WithTimeout(request.Context(), callTimeout)
			defer cancel()
			return render(r.template, document[View]{f, build(ctx, f)})
		}()
		if err != nil {
			p.options.Log.Error("a status page could not be built", zap.String("page", r.template), zap.Error(err))
			http.Error(w, "the page could not be built: see the log of this process", http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.Header().Set("Cache-Control", "no-store")
		if r.private {
			// Back must not show an old result below newly typed values. Chromium restores a page with its form, despite
			// no-store and autocomplete=off, unless a cookie has changed. Nothing reads this one.
			cookie := &http.Cookie{Name: "skerry-page", Value: fmt.Sprint(f.Now.UnixNano()), MaxAge: 1, HttpOnly: true, SameSite: http.SameSiteStrictMode}
			http.SetCookie(w, cookie)
		}
		w.WriteHeader(f.status)
		_, _ = w.Write(page) // An error means that the client has gone.
	})
}

// render parses the template for each request. That takes a millisecond, and saves memory in processes whose pages are never viewed.
func render[View any](name string, data document[View]) ([]byte, error) {
	var page bytes.Buffer
	layout := template.New("layout.html").Funcs(functions)
	err := template.Must(layout.ParseFS(files, "templates/layout.html", "templates/"+name+".html")).Execute(&page, data)
	return page.Bytes(), err
}
