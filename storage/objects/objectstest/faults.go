package objectstest

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strconv"
	"sync"
	"testing"
)

// Fault is a failure to inject into a request. The zero value injects nothing.
type Fault struct {
	// Status, if set, is returned without forwarding the request.
	Status int
	// Page, if set, is returned as the body without forwarding the request. The status is Status, or 200.
	Page string
	// Hang sends no response until the client gives up.
	Hang bool
	// Lost forwards the request, but drops the response.
	Lost bool
	// Cut sends half of the response body, and then closes the connection.
	Cut bool
	// Meanwhile, if set, is called before the request is forwarded.
	Meanwhile func()
}

// Faults is a fault-injecting proxy in front of an S3 server.
type Faults struct {
	// Endpoint is HOST:PORT.
	Endpoint string

	mu       sync.Mutex
	decide   func(*http.Request) Fault
	requests []string
}

// Between starts a proxy in front of a server. It forwards all requests unchanged until Inject is called.
func Between(t testing.TB, server *Server) *Faults {
	t.Helper()
	f := &Faults{decide: func(*http.Request) Fault { return Fault{} }}
	proxy := &httputil.ReverseProxy{
		// Keep the Host header, because it is part of the signature.
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host, r.Out.Host = "http", server.Endpoint, r.In.Host
		},
		ModifyResponse: func(response *http.Response) error {
			if fault, _ := response.Request.Context().Value(faultKey{}).(Fault); fault.Cut {
				return cut(response)
			}
			return nil
		},
		ErrorLog:     log.New(io.Discard, "", 0),
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
	}
	listener := httptest.NewServer(f.handler(proxy))
	t.Cleanup(listener.Close)
	f.Endpoint = listener.Listener.Addr().String()
	return f
}

// Inject sets the function that chooses each request's fault, and clears the request log. The function is never called concurrently.
func (f *Faults) Inject(decide func(*http.Request) Fault) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.decide, f.requests = decide, nil
}

// Requests returns method and path of the requests since the last Inject.
func (f *Faults) Requests() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]string(nil), f.requests...)
}

func (f *Faults) fault(r *http.Request) Fault {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.requests = append(f.requests, r.Method+" "+r.URL.Path)
	return f.decide(r)
}

type faultKey struct{}

func (f *Faults) handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fault := f.fault(r)
		if fault.Meanwhile != nil {
			fault.Meanwhile()
		}
		switch {
		case fault.Hang:
			_, _ = io.Copy(io.Discard, r.Body) // the server notices a client's disconnect only after the body has been read
			<-r.Context().Done()
		case fault.Page != "":
			if r.Method == http.MethodGet { // imitate a web server that serves a static file
				w.Header().Set("ETag", `"5f3c"`)
				w.Header().Set("Last-Modified", "Sun, 22 Nov 2026 01:35:00 GMT")
			}
			w.Header().Set("Content-Length", strconv.Itoa(len(fault.Page)))
			w.WriteHeader(cmp.Or(fault.Status, http.StatusOK))
			_, _ = io.WriteString(w, fault.Page)
		case fault.Status != 0:
			w.WriteHeader(fault.Status)
		case fault.Lost:
			next.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		default:
			next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), faultKey{}, fault)))
		}
	})
}

// cut truncates the response body to half, while Content-Length still announces all of it.
func cut(response *http.Response) error {
	content, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	response.Header.Set("Content-Length", strconv.Itoa(len(content)))
	response.Body = io.NopCloser(io.MultiReader(bytes.NewReader(content[:len(content)/2]), broken{}))
	return nil
}

type broken struct{}

func (broken) Read([]byte) (int, error) { return 0, io.ErrUnexpectedEOF }
