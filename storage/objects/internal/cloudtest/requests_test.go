//go:build !nogcs && !noazure && !noswift && !nocos

package cloudtest

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/storage/objects"
)

// inTurn serves each request with the next handler in the list.
func inTurn(answers ...http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if len(answers) == 0 {
			w.WriteHeader(http.StatusTeapot)
			return
		}
		answers[0](w, r)
		answers = answers[1:]
	}
}

func azurePage(blobs, next string) http.HandlerFunc {
	return reply(200, "<EnumerationResults><Blobs>"+blobs+"</Blobs><NextMarker>"+next+"</NextMarker></EnumerationResults>")
}

// A listing must cope with pages that are short or empty, and with pages that include the name in ListOptions.After itself.
func TestListsGoThroughAllPages(t *testing.T) {
	m := newMock(t)
	const modified = `"last_modified": "2026-01-02T03:04:05.678900"`
	for service, c := range map[string]struct {
		pages       http.HandlerFunc
		first, last string
	}{
		"gcs": {inTurn(
			reply(200, `{"kind": "storage#objects", "items": [{"name": "d/a-b", "size": "1"}, {"name": "d/a/x"}], "nextPageToken": "2"}`),
			reply(200, `{"kind": "storage#objects", "nextPageToken": "3"}`),
			reply(200, `{"kind": "storage#objects", "items": [{"name": "d/b/"}, {"name": "d/c"}]}`),
		), "startOffset=d%2Fa-b&", "pageToken=3"},
		// Azure's entries use the sort order of a hierarchical namespace, and include a directory.
		"azure": {inTurn(
			azurePage("<Blob><Name>d/a/x</Name></Blob>", "2"), azurePage("", "3"),
			azurePage("<Blob><Name>d/a-b</Name></Blob><Blob><Name>d/b</Name><Metadata><hdi_isfolder>true</hdi_isfolder></Metadata></Blob>"+
				"<Blob><Name>d/c</Name></Blob>", ""),
		), "startFrom=d%2Fa&", "marker=3"},
		"swift": {inTurn(
			reply(200, `[{"name": "d/a/x", `+modified+`}]`), reply(200, `[{"name": "d/c", `+modified+`}]`), reply(204, ""),
		), "marker=d%2Fa-b&", "marker=d%2Fc"},
	} {
		m.serve(c.pages)
		if got, err := names(t, m.open(t, m.connectors()[service]), objects.ListOptions{Prefix: "d/", After: "d/a-b"}); got != "d/a/x d/c" || err != nil {
			t.Fatalf("%s: %q, %v", service, got, err)
		}
		if requests, _ := m.seen(); !strings.Contains(requests[0].URL.RawQuery+"&", c.first) || !strings.Contains(requests[2].URL.RawQuery, c.last) {
			t.Errorf("%s: asked for %s, at last for %s", service, requests[0].URL, requests[2].URL)
		}
	}
}

func TestListsThatCannotBeTrusted(t *testing.T) {
	m := newMock(t)
	for kind, pages := range map[string]http.HandlerFunc{
		"without end":  azurePage("", "same"),
		"in a circle":  inTurn(azurePage("", "a"), azurePage("", "b"), azurePage("", "c"), azurePage("", "b")),
		"out of order": inTurn(azurePage("<Blob><Name>a/x</Name></Blob>", "2"), azurePage("<Blob><Name>a-b/x</Name></Blob>", "")),
	} {
		m.serve(pages)
		if _, err := names(t, m.open(t, m.connectors()["azure"]), objects.ListOptions{}); !errors.Is(err, objects.ErrUnsupported) {
			t.Errorf("%s: %v", kind, err)
		}
	}
}

func TestObjectsThatAreMissingOrExist(t *testing.T) {
	m := newMock(t)
	for service, c := range map[string]struct {
		missing, exists http.HandlerFunc
		condition       string
	}{
		"gcs": {inTurn(http.NotFound, jsonError(404, "notFound"), reply(200, `{"kind": "storage#objects"}`)),
			jsonError(412, "conditionNotMet"), "ifGenerationMatch=0"},
		"azure": {xmlError(404, "BlobNotFound", ""), xmlError(409, "BlobAlreadyExists", ""), "If-None-Match:[*]"},
		"swift": {inTurn(reply(404, ""), reply(200, "[]")), reply(412, ""), "If-None-Match:[*]"},
	} {
		bucket := m.open(t, m.connectors()[service])
		m.serve(c.missing)
		if _, err := bucket.Get(t.Context(), "x", 1); !errors.Is(err, objects.ErrNotFound) {
			t.Errorf("%s: %v", service, err)
		}
		m.serve(c.exists)
		err := bucket.PutIfAbsent(t.Context(), "x", nil)
		if requests, _ := m.seen(); !errors.Is(err, objects.ErrExists) || !strings.Contains(fmt.Sprint(requests[0].URL, requests[0].Header), c.condition) {
			t.Errorf("%s: %v after %s %v", service, err, requests[0].URL, requests[0].Header)
		}
	}
}

func TestKeeps(t *testing.T) {
	m := newMock(t)
	for service, keeps := range map[string]http.HandlerFunc{
		"gcs":   reply(200, `{"softDeletePolicy": {"retentionDurationSeconds": "604800"}}`),
		"azure": azurePage("<Blob><Name>a</Name><Deleted>true</Deleted></Blob>", ""),
		"swift": reply(204, "", "X-Versions-Enabled", "True"),
		"cos":   reply(200, "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"),
	} {
		bucket := m.open(t, m.connectors()[service])
		m.serve(keeps)
		if got := objects.Keeps(t.Context(), bucket); len(got) != 1 || got[0].Unknown != "" {
			t.Errorf("%s: %v", service, got)
		}
		m.serve(reply(403, ""))
		if got := objects.Keeps(t.Context(), bucket); len(got) == 0 || got[0].Unknown == "" {
			t.Errorf("%s without the right to ask: %v", service, got)
		}
		m.serve(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
		if got := fmt.Sprint(objects.Keeps(t.Context(), bucket)); strings.Contains(got, secret) {
			t.Errorf("%s shows a secret: %v", service, got)
		}
	}
}
